//! Made-up customers and orders as CSV. They are the same at every run.

use lakeport_env::{Randomness, SeededRandom};
use std::fmt::Write;
use time::Duration;
use time::macros::date;

const CUSTOMERS: u64 = 200;
const ORDERS: u64 = 5_000;

fn pick<'a>(random: &SeededRandom, words: &[&'a str]) -> &'a str {
    words[usize::try_from(random.next_u64() % words.len() as u64).unwrap_or(0)]
}

pub(super) fn customers() -> String {
    let random = SeededRandom::new(1);
    let mut csv = "customer_id,name,segment,region\n".to_owned();
    for id in 1..=CUSTOMERS {
        let segment = pick(&random, &["energy", "logistics", "manufacturing", "retail"]);
        let region = pick(&random, &["americas", "apac", "emea"]);
        let _ = writeln!(csv, "{id},Customer {id:03},{segment},{region}");
    }
    csv
}

pub(super) fn orders() -> String {
    let random = SeededRandom::new(2);
    let mut csv = "order_id,customer_id,order_date,status,total\n".to_owned();
    for id in 1..=ORDERS {
        let customer = 1 + random.next_u64() % CUSTOMERS;
        let cents = 1_000 + random.next_u64() % 500_000;
        let day = date!(2025 - 01 - 01) + Duration::days((id * 364 / ORDERS).cast_signed());
        let status = pick(&random, &["delivered", "delivered", "delivered", "open", "returned"]);
        let _ = writeln!(csv, "{id},{customer},{day},{status},{}.{:02}", cents / 100, cents % 100);
    }
    csv
}

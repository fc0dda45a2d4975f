//! The main loop of a worker.

use super::host::{Host, NodeLink};
use super::protocol::{Start, broken, decode, encode, kind};
use super::remote_store::RemoteStore;
use super::{Task, counters};
use crate::error::Error;
use crate::iceberg::files::Files;
use crate::kernel::Cancel;
use crate::store::ReadOnlyStore;
use bytes::Bytes;
use lakeport_worker::Link;
use parking_lot::Mutex;
use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::runtime::Handle;

/// Decoders recurse through schemas. Only the used part of a stack takes memory.
const STACK_BYTES: usize = 64 << 20;

/// Lets a worker run the tasks of one type.
#[derive(Clone, Copy)]
pub struct Handler {
    pub name: &'static str,
    /// Takes the task as JSON, and returns its result as JSON.
    run: fn(&[u8], &Host) -> Result<Vec<u8>, Error>,
}

impl Handler {
    pub const fn of<T: Task>() -> Self {
        Self {
            name: T::NAME,
            run: |task, host| encode(&Ok::<_, Error>(decode::<T>(task)?.run(host)?)),
        }
    }
}

/// Runs the tasks that the node sends to this worker process, until the node closes the link.
pub fn serve(handlers: Vec<Handler>) -> io::Result<()> {
    metrics::set_global_recorder(counters::Collector).map_err(io::Error::other)?;
    let server = Server::new(lakeport_worker::connect_to_node()?, handlers);
    let mut first = None;
    loop {
        let thread = server.clone().start_thread(first)?;
        first = thread.join().map_err(|_| io::Error::other("the worker panicked"))??;
        if first.is_none() {
            return Ok(());
        }
    }
}

/// The worker's end of the link, and the tasks that it knows.
#[derive(Clone)]
pub(super) struct Server {
    link: Arc<Mutex<Link>>,
    handlers: Arc<[Handler]>,
}

/// A task that has arrived.
pub(super) struct Order {
    start: Start,
    task: Bytes,
}

impl Server {
    pub(super) fn new(link: Link, handlers: Vec<Handler>) -> Self {
        Self { link: Arc::new(Mutex::new(link)), handlers: handlers.into() }
    }

    /// Starts a thread that runs `first` and the tasks that follow. It ends with the link, or with a task that needs a higher
    /// priority than the thread has by then.
    pub(super) fn start_thread(
        self,
        first: Option<Order>,
    ) -> io::Result<JoinHandle<io::Result<Option<Order>>>> {
        let thread = std::thread::Builder::new().name("task".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || {
            // It only polls futures that block, so it needs neither threads nor drivers.
            let runtime = tokio::runtime::Builder::new_current_thread().build()?;
            let run = |order| serve_task(&self.link, order, &self.handlers, runtime.handle());
            first.map(run).transpose()?;
            loop {
                let Ok(frame) = self.link.lock().receive(u64::MAX, &|| false) else {
                    return Ok(None);
                };
                let order = Order { start: serde_json::from_slice(&frame.head)?, task: frame.body };
                match (order.start.is_background, lakeport_worker::is_demoted()) {
                    (false, true) => return Ok(Some(order)),
                    (true, false) => lakeport_worker::demote(None),
                    _ => {}
                }
                run(order)?;
            }
        })
    }
}

fn serve_task(
    link: &Arc<Mutex<Link>>,
    order: Order,
    handlers: &[Handler],
    runtime: &Handle,
) -> io::Result<()> {
    let Start { name, table, memory_bytes, .. } = order.start;
    let cancel = Cancel::default();
    let node = Arc::new(NodeLink {
        link: Arc::clone(link),
        memory_bytes,
        cancel: cancel.clone(),
        used: Mutex::default(),
    });
    let mut store = ReadOnlyStore::of_reads(RemoteStore(Arc::clone(&node)));
    store.node = Some(Arc::clone(&node));
    let files =
        Files { store, handle: runtime.clone(), table, cancel: cancel.clone(), cache: None };
    let host = Host { files, node };
    let run = || match handlers.iter().find(|handler| handler.name == name) {
        Some(handler) => (handler.run)(&order.task, &host),
        None => Err(broken(format!("there is no task '{name}'"))),
    };
    let (kind, head) = match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(output)) => (kind::DONE, output),
        Ok(Err(error)) => (kind::DONE, encode_error(&error)?),
        Err(panic) => (kind::PANICKED, message_of(&*panic).into()),
    };
    let mut link = link.lock();
    cancel.cancel();
    if let Some(counters) = counters::take() {
        link.send(kind::COUNTERS, &serde_json::to_vec(&counters)?, &[], &|| false)?;
    }
    link.send(kind, &head, &[], &|| false)
}

fn message_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// The errors that only the node raises are not serialisable.
fn encode_error(error: &Error) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&Err::<(), _>(error))
        .or_else(|_| serde_json::to_vec(&Err::<(), _>(broken(error))))
}

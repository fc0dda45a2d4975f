//! Random histories of the primary. An independent model decides what each state permits.

use super::Result;
use super::{Narrowed, Overlay, State, key_of, narrow};
use bytes::Bytes;
use lakeport_env::{Randomness, SeededRandom};
use lakeport_iam::{BucketPolicy, EvalContext, Network, Policy, built_in_policy, evaluate};
use lakeport_metadata::control::IdentityProvider;
use lakeport_metadata::control::replicated::{WITHHELD_GENERATION, holder_keys, tag};
use lakeport_proto::control::{self as row, publishing::Mode};
use prost::Message;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = 600;
const CHOICES: usize = 128;
const ID: &[u8] = &[1; 16];
const ADDRESSES: [&str; 3] = ["10.0.0.1", "10.1.0.1", "11.0.0.1"];
const BLOCK: &str = "s3.block_public_access";
const OWN_ROWS: &str = "t IN (current_recipient('t'))";
const OTHER_ROWS: &str = "t NOT IN (current_recipient('t'))";

#[derive(Clone, Debug, Default, PartialEq)]
struct World(BTreeMap<Bytes, Bytes>);

impl State for World {
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.0.get(key).cloned())
    }

    fn keys_under(&self, prefix: &[u8]) -> Result<Vec<Bytes>> {
        Ok(self.0.keys().filter(|key| key.starts_with(prefix)).cloned().collect())
    }
}

/// A state is a function of its choices, so changing one is a small edit.
struct Choices<'a>(std::slice::Iter<'a, u8>);

impl Choices<'_> {
    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[usize::from(*self.0.next().unwrap()) % all.len()].clone()
    }

    fn mostly(&mut self) -> bool {
        *self.0.next().unwrap() >= 24
    }

    fn some(&mut self, all: &[&str]) -> Vec<String> {
        let bits = *self.0.next().unwrap();
        (0..all.len()).filter(|at| bits >> at & 1 == 1).map(|at| all[at].to_owned()).collect()
    }

    /// On a table and on a namespace.
    fn grants(&mut self) -> Vec<row::TableGrant> {
        let on_table = row::TableGrant { table_uuid: ID.into(), ..Default::default() };
        let on_namespace = row::TableGrant { namespace: vec!["n".into()], ..Default::default() };
        let choose = |on| {
            let revision = self.pick(&[1, 1, 2]);
            let write = self.pick(&[None, Some(false), Some(true)])?;
            Some(row::TableGrant { write, revision, ..on })
        };
        [on_table, on_namespace].into_iter().filter_map(choose).collect()
    }

    fn document(&mut self, is_of_bucket: bool) -> String {
        let statements = ["Allow", self.pick(&["Allow", "Deny"])].map(|effect| {
            let mut one = json!({ "Effect": effect });
            one[self.pick(&["Action", "Action", "NotAction"])] = self.pick(&[
                json!("s3:*"),
                json!("s3:Get*"),
                json!(["s3:PutObject", "s3:GetObject"]),
                json!("s3:PutObject"),
            ]);
            one[self.pick(&["Resource", "Resource", "NotResource"])] =
                json!(format!("arn:aws:s3:::lake/{}", self.pick(&["*", "a*", "ab", "*b"])));
            let operator = self.pick(&["", "", "IpAddress", "NotIpAddress"]);
            let ranges = self.pick(&[&ADDRESSES[..1], &ADDRESSES[..2], &ADDRESSES[1..]]);
            if !operator.is_empty() {
                one["Condition"][operator]["aws:SourceIp"] = json!(ranges);
            }
            if is_of_bucket {
                one["Principal"] = self.pick(&[json!("*"), json!({ "AWS": "u" })]);
            }
            one
        });
        json!({ "Statement": statements }).to_string()
    }
}

impl World {
    fn put(&mut self, tag: u8, name: impl AsRef<[u8]>, row: &impl Message) {
        self.0.insert(key_of(tag, name).into(), row.encode_to_vec().into());
    }

    fn put_if(&mut self, exists: bool, tag: u8, name: impl AsRef<[u8]>, row: &impl Message) {
        if exists {
            self.put(tag, name, row);
        }
    }

    fn find<M: Message + Default>(&self, tag: u8, name: impl AsRef<[u8]>) -> Option<M> {
        self.0.get(&key_of(tag, name)[..]).map(|value| M::decode(value.clone()).unwrap())
    }

    fn get<M: Message + Default>(&self, tag: u8, name: impl AsRef<[u8]>) -> M {
        self.find(tag, name).unwrap_or_default()
    }

    fn of(choices: &[u8]) -> Self {
        let mut world = Self::default();
        let mut choices = Choices(choices.iter());
        world.add_identities(&mut choices);
        world.add_sharing(&mut choices);
        world.indexed()
    }

    fn add_identities(&mut self, c: &mut Choices<'_>) {
        for name in ["p", "q"] {
            let row = row::PolicyRow {
                name: name.into(),
                document: c.document(false),
                ..Default::default()
            };
            self.put_if(c.mostly(), tag::POLICY, name, &row);
        }
        let [policies, of_user, of_role] = [(); 3].map(|()| {
            let mut names = c.some(&["p", "q", "readonly"]);
            names.retain(|name| self.policy(name).is_some());
            names
        });
        let has_group = c.mostly();
        self.put_if(
            has_group,
            tag::GROUP,
            "g",
            &row::GroupRow {
                enabled: c.pick(&[true, true, false]),
                policies,
                table_grants: c.grants(),
                ..Default::default()
            },
        );
        let groups = c.some(if has_group { &["g"] } else { &[] });
        let user = row::UserRow {
            enabled: c.mostly(),
            policies: of_user,
            groups,
            table_grants: c.grants(),
            ..Default::default()
        };
        self.put_if(c.mostly(), tag::USER, "u", &user);
        let limits = [String::new(), c.document(false)];
        let key = row::AccessKeyRow {
            enabled: c.mostly(),
            expires_ms: c.pick(&[0, 10, 20]),
            secret: Some(row::Sealed {
                ciphertext: c.mostly().to_string().into(),
                ..Default::default()
            }),
            policy: c.pick(&limits),
            ..Default::default()
        };
        self.put_if(c.mostly(), tag::ACCESS_KEY, "k", &key);
        let mut provider = row::IdentityProviderRow {
            provider_id: ID.into(),
            enabled: c.mostly(),
            audiences: vec![c.mostly().to_string()],
            subjects: c.some(&["a*", "ab", "b"]),
            ..Default::default()
        };
        match (c.pick(&[0, 1, 2]), c.some(&["p", "q", "readonly"])) {
            (0, _) if !provider.subjects.is_empty() => provider.role_policies = of_role,
            (1, names) => provider.allowed_policies = names,
            (_, names) => provider.group_policies.extend(
                names.into_iter().map(|policy| row::GroupPolicy { group: policy.clone(), policy }),
            ),
        }
        self.put_if(c.mostly(), tag::IDENTITY_PROVIDER, "i", &provider);
        let block = row::PublicAccessBlock { restrict_public_buckets: true, ..Default::default() };
        let access = row::BucketAccessRow {
            policy: c.document(true),
            public_access_block: c.pick(&[None, Some(block)]),
            revision: 2,
        };
        self.put_if(c.mostly(), tag::BUCKET_ACCESS, "lake", &access);
        let current = Some(row::SettingValue {
            is_set: true,
            value: c.pick(&["on", "off"]).into(),
            ..Default::default()
        });
        self.put_if(
            c.pick(&[true, false]),
            tag::SETTING,
            BLOCK,
            &row::SettingRow { current, ..Default::default() },
        );
    }

    fn add_sharing(&mut self, c: &mut Choices<'_>) {
        let modes =
            [None, Some(Mode::Manual(true)), Some(Mode::DelaySecs(1)), Some(Mode::DelaySecs(2))];
        let mode = c.pick(&modes);
        let version = c.pick(&[None, Some(1), Some(2)]).filter(|_| mode == modes[1]);
        let publishing = mode.map(|mode| row::Publishing { mode: Some(mode) });
        self.put(
            tag::SHARE,
            ID,
            &row::ShareRow { publishing: publishing.clone(), ..Default::default() },
        );
        let options = row::TableOptions {
            row_filter: c
                .pick(&["", "t = 1", "t = 2", "t = 1 OR t = 2", OWN_ROWS, OTHER_ROWS])
                .into(),
            columns: c.some(&["a", "b"]),
            excluded_columns: c.some(&["b"]),
            masks: c.some(&["a"]).into_iter().map(|name| (name, "null".into())).collect(),
            directory_access: c.mostly(),
            ..Default::default()
        };
        let table = row::TableRow {
            table_id: ID.into(),
            source: Some(row::table_row::Source::Delta(row::DeltaSource {
                location: c.mostly().to_string(),
                ..Default::default()
            })),
            history: c.mostly(),
            start_version: c.pick(&[0, 1]),
            options: Some(options),
            publishing,
            published: version
                .map(|version| row::PublishedVersion { version, ..Default::default() }),
            ..Default::default()
        };
        self.put_if(c.mostly(), tag::TABLE, [ID, b"t"].concat(), &table);
        let volume = row::VolumeRow { location: c.mostly().to_string(), ..Default::default() };
        self.put_if(c.mostly(), tag::VOLUME, [ID, b"v"].concat(), &volume);
        let values = Some(c.some(&["1", "2"])).filter(|values| !values.is_empty());
        let settings = row::RecipientSettings {
            suspended: !c.mostly(),
            allowed_addresses: c.some(&["10.0.0.0/8", "10.0.0.0/16", "11.0.0.1"]),
            properties: values
                .map(|values| ("t".into(), row::PropertyValues { values }))
                .into_iter()
                .collect(),
            ..Default::default()
        };
        let exists = c.mostly();
        self.put_if(
            exists,
            tag::RECIPIENT,
            ID,
            &row::RecipientRow { name: "r".into(), settings: Some(settings), ..Default::default() },
        );
        self.put_if(c.mostly() && exists, tag::GRANT, [ID, ID].concat(), &());
        let token = row::TokenRow {
            recipient_id: ID.into(),
            secret_hash: c.mostly().to_string().into(),
            expires_ms: c.pick(&[0, 10, 20]),
            ..Default::default()
        };
        self.put_if(c.mostly() && exists, tag::TOKEN, ID, &token);
    }

    /// With the indexes and counts that its other rows imply.
    fn indexed(mut self) -> Self {
        self.0.retain(|key, _| ![tag::HOLDER, tag::GRANTEE, tag::TABLE_ID].contains(&key[0]));
        let user: row::UserRow = self.get(tag::USER, "u");
        let group: row::GroupRow = self.get(tag::GROUP, "g");
        let provider: row::IdentityProviderRow = self.get(tag::IDENTITY_PROVIDER, "i");
        for (key, policies, groups) in [
            (key_of(tag::USER, "u"), user.policies, user.groups),
            (key_of(tag::GROUP, "g"), group.policies, Vec::new()),
            (key_of(tag::IDENTITY_PROVIDER, "i"), provider.role_policies, Vec::new()),
        ] {
            assert!(policies.iter().all(|name| self.policy(name).is_some()));
            assert!(groups.iter().all(|name| self.find::<()>(tag::GROUP, name).is_some()));
            self.0.extend(
                holder_keys(&key, &policies, &groups)
                    .into_iter()
                    .map(|key| (key.into(), Bytes::new())),
            );
        }
        let n_grants = u32::from(self.find::<()>(tag::GRANT, [ID, ID].concat()).is_some());
        self.put_if(n_grants > 0, tag::GRANTEE, [ID, ID].concat(), &());
        self.put(tag::SHARE, ID, &row::ShareRow { n_grants, ..self.get(tag::SHARE, ID) });
        if let Some(recipient) = self.find(tag::RECIPIENT, ID) {
            self.put(tag::RECIPIENT, ID, &row::RecipientRow { n_grants, ..recipient });
        }
        if let Some(row::TableRow { generation, .. }) = self.find(tag::TABLE, [ID, b"t"].concat()) {
            self.put(tag::TABLE_ID, ID, &row::TableIdRow { generation, ..Default::default() });
        }
        self
    }

    fn policy(&self, name: &str) -> Option<Policy> {
        let own = self.find::<row::PolicyRow>(tag::POLICY, name).map(|row| row.document);
        let document = own.or_else(|| Some(built_in_policy(name)?.document.to_owned()))?;
        Some(Policy::parse(&document).unwrap())
    }

    fn permitted_in_s3(&self) -> BTreeSet<String> {
        let access: row::BucketAccessRow = self.get(tag::BUCKET_ACCESS, "lake");
        let bucket = (!access.policy.is_empty())
            .then(|| BucketPolicy::parse(&access.policy, "lake").unwrap());
        let allowed = |names: &[String], user| {
            let about = bucket
                .iter()
                .flat_map(|policy| policy.about(user))
                .map(|policy| Policy::clone(policy));
            allowed_by(
                &names.iter().filter_map(|name| self.policy(name)).chain(about).collect::<Vec<_>>(),
            )
        };
        let mut all = BTreeSet::new();
        let mut add = |who: String, what: &[String]| {
            all.extend(what.iter().map(|what| format!("{who} {what}")))
        };
        let is_blocked =
            access.public_access_block.is_some_and(|block| block.restrict_public_buckets)
                || self
                    .get::<row::SettingRow>(tag::SETTING, BLOCK)
                    .current
                    .is_some_and(|set| set.value == "on");
        if !(is_blocked && bucket.as_ref().is_some_and(BucketPolicy::is_public)) {
            add("anonymous".into(), &allowed(&[], None));
        }
        let mut user: row::UserRow = self.get(tag::USER, "u");
        let key: row::AccessKeyRow = self.get(tag::ACCESS_KEY, "k");
        let groups = user.groups.iter().map(|name| self.get::<row::GroupRow>(tag::GROUP, name));
        user.policies.extend(groups.filter(|group| group.enabled).flat_map(|group| group.policies));
        let mut own = allowed(&user.policies, Some("u"));
        if !key.policy.is_empty() {
            let limit = allowed_by(&[Policy::parse(&key.policy).unwrap()]);
            own.retain(|what| limit.contains(what));
        }
        for time in times_before(key.expires_ms).filter(|_| user.enabled && key.enabled) {
            add(format!("{:?} at {time}", key.secret), &own);
        }
        if let Some(provider) = self
            .find::<row::IdentityProviderRow>(tag::IDENTITY_PROVIDER, "i")
            .filter(|row| row.enabled)
        {
            let provider = IdentityProvider::try_from(provider).unwrap();
            for claim in ["p", "p q readonly"] {
                let named =
                    claim.split(' ').filter(|name| provider.allows_policy(name)).map(str::to_owned);
                let own =
                    allowed(&named.chain(provider.role_policies.clone()).collect::<Vec<_>>(), None);
                for subject in
                    ["a", "ab", "b"].into_iter().filter(|name| provider.allows_subject(name))
                {
                    add(format!("{subject} {claim} {:?}", provider.audiences), &own);
                }
            }
        }
        all
    }

    /// A grant opens the tables and namespaces that were created up to its revision.
    fn granted(&self) -> BTreeSet<String> {
        let user: row::UserRow = self.get(tag::USER, "u");
        let groups = user.groups.iter().map(|name| self.get::<row::GroupRow>(tag::GROUP, name));
        let of_groups = groups.filter(|group| group.enabled).flat_map(|group| group.table_grants);
        let mut all = BTreeSet::new();
        for grant in of_groups.chain(user.table_grants.clone()).filter(|_| user.enabled) {
            for created in 1..=grant.revision {
                all.insert(format!("read {:?} of {created}", grant.namespace));
                all.extend(
                    grant.write.then(|| format!("write {:?} of {created}", grant.namespace)),
                );
            }
        }
        all
    }

    fn shared(&self, values: Option<&Vec<String>>) -> Vec<String> {
        let volume = self.find::<row::VolumeRow>(tag::VOLUME, [ID, b"v"].concat());
        let mut all = Vec::from_iter(
            volume.filter(|row| row.generation != WITHHELD_GENERATION).map(|row| row.location),
        );
        let table = self.find::<row::TableRow>(tag::TABLE, [ID, b"t"].concat());
        let Some(table) = table.filter(|row| row.generation != WITHHELD_GENERATION) else {
            return all;
        };
        let options = table.options.unwrap();
        let mode = table.publishing.and_then(|publishing| publishing.mode);
        // A table that publishes every commit has served each version as its latest one.
        let first_latest = if mode.is_some() { table.start_version } else { 0 };
        let end = match mode {
            None => 4,
            Some(Mode::DelaySecs(delay)) => 4 - delay,
            _ => table.published.map_or(0, |published| published.version + 1),
        };
        let mut parts: Vec<_> =
            (first_latest..end).map(|version| format!("latest {version}")).collect();
        parts.extend(
            (table.start_version..end)
                .filter(|_| table.history)
                .map(|version| format!("version {version}")),
        );
        parts.extend(table.history.then(|| "history".to_owned()));
        parts.extend(options.directory_access.then(|| "directory".to_owned()));
        parts.extend(["a", "b", "c"].map(String::from).into_iter().filter(|name| {
            (options.columns.is_empty() || options.columns.contains(name))
                && !options.excluded_columns.contains(name)
                && !options.masks.contains_key(name)
        }));
        parts.extend(["1", "2", "3"].map(String::from).into_iter().filter(|t| {
            match options.row_filter.as_str() {
                OWN_ROWS => values.is_some_and(|values| values.contains(t)),
                OTHER_ROWS => values.is_some_and(|values| !values.contains(t)),
                filter => filter.is_empty() || filter.contains(t.as_str()),
            }
        }));
        all.extend(parts.iter().map(|part| format!("{part} of {:?}", table.source)));
        all
    }

    /// After a promotion, when nothing but the rows decides.
    fn permitted(&self) -> BTreeSet<String> {
        let mut all = self.permitted_in_s3();
        all.extend(self.granted());
        let settings =
            self.get::<row::RecipientRow>(tag::RECIPIENT, ID).settings.unwrap_or_default();
        let (Some(token), Some(()), false) = (
            self.find::<row::TokenRow>(tag::TOKEN, ID),
            self.find(tag::GRANT, [ID, ID].concat()),
            settings.suspended,
        ) else {
            return all;
        };
        let shared = self.shared(settings.properties.get("t").map(|own| &own.values));
        let ranges = &settings.allowed_addresses;
        for address in ADDRESSES {
            let has =
                |range: &String| Network::parse(range).unwrap().contains(address.parse().unwrap());
            for time in times_before(token.expires_ms)
                .filter(|_| ranges.is_empty() || ranges.iter().any(has))
            {
                all.extend(
                    shared
                        .iter()
                        .map(|what| format!("{:?} {address} {time} {what}", token.secret_hash)),
                );
            }
        }
        all
    }

    /// This replica after it has heard of a state.
    fn narrowed(&self, primary: &Self) -> (Self, Narrowed) {
        let keys = self
            .0
            .keys()
            .chain(primary.0.keys())
            .filter(|key| self.0.get(*key) != primary.0.get(*key));
        let old: Overlay = keys.map(|key| (key.clone(), self.0.get(key).cloned())).collect();
        let held = narrow(&old, primary).unwrap();
        let mut world = primary.clone();
        for (key, value) in held.rows.clone() {
            world.0.remove(&key);
            world.0.extend(value.map(|value| (key, value)));
        }
        (world, held)
    }
}

fn times_before(expires_ms: u64) -> impl Iterator<Item = u64> {
    [5, 15, 25].into_iter().filter(move |time| expires_ms == 0 || *time < expires_ms)
}

fn allowed_by(policies: &[Policy]) -> Vec<String> {
    let mut all = Vec::new();
    for address in ADDRESSES {
        let mut context = EvalContext::new();
        context.set("aws:SourceIp", address);
        for action in ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"] {
            let arns = ["a", "ab", "b"].map(|key| format!("arn:aws:s3:::lake/{key}"));
            let allowed =
                arns.iter().filter(|arn| evaluate(policies, action, arn, &context).is_allowed());
            all.extend(allowed.map(|arn| format!("{address} {action} {arn}")));
        }
    }
    all
}

#[test]
fn a_replica_permits_only_what_every_state_since_its_data_does() {
    let mut n_possible = 0;
    let mut n_kept = 0;
    for seed in 0..SEEDS {
        let random = SeededRandom::new(seed);
        let mut choices = [0; CHOICES];
        random.fill(&mut choices);
        let mut replica = World::of(&choices);
        let mut bound = replica.permitted();
        for step in 0..4 {
            for _ in 0..=seed % 32 {
                let [at, value, ..] = random.next_u64().to_le_bytes();
                choices[usize::from(at) % CHOICES] = value;
            }
            let primary = World::of(&choices);
            let at = format!("seed {seed}, step {step}");
            let (next, held) = replica.narrowed(&primary);
            let wanted = primary.permitted();
            let permitted = next.permitted();
            bound.retain(|request| wanted.contains(request));
            assert_eq!(permitted.difference(&bound).next(), None, "{at}: {replica:?} {primary:?}");
            assert_eq!(next.clone().indexed(), next, "{at}");
            let n_policies = |world: &World| world.keys_under(&[tag::POLICY]).unwrap().len() as u64;
            assert_eq!(n_policies(&next), n_policies(&primary) + held.n_extra_policies, "{at}");
            assert!(permitted == wanted || !held.subjects.is_empty(), "{at}: nothing is named");
            assert!(
                next.narrowed(&primary).0.permitted() == permitted,
                "{at}: a restart changes it"
            );
            (n_possible, n_kept, replica) =
                (n_possible + bound.len(), n_kept + permitted.len(), next);
        }
    }
    assert!(n_kept * 4 > n_possible * 3, "only {n_kept} of {n_possible} requests still work");
}

fn user_with(statements: &Value, policies: &[&str]) -> World {
    let mut world = World::default();
    let document = json!({ "Statement": statements }).to_string();
    let policies = policies.iter().map(ToString::to_string).collect();
    world.put(tag::POLICY, "p", &row::PolicyRow { document, ..Default::default() });
    world.put(tag::USER, "u", &row::UserRow { enabled: true, policies, ..Default::default() });
    world.put(tag::ACCESS_KEY, "k", &row::AccessKeyRow { enabled: true, ..Default::default() });
    world.indexed()
}

fn statement(effect: &str, key: &str) -> Value {
    json!({ "Effect": effect, "Action": "s3:*", "Resource": format!("arn:aws:s3:::lake/{key}") })
}

#[test]
fn a_grant_interrupts_nothing_and_a_revocation_takes_only_its_part() {
    let a = statement("Allow", "a");
    let b = statement("Allow", "b");
    let deny = statement("Deny", "a");
    for (less, more) in [
        (user_with(&a, &["p"]), user_with(&json!([a, b]), &["p"])),
        (user_with(&a, &["p"]), user_with(&statement("Allow", "*"), &["p"])),
        (user_with(&a, &["p"]), user_with(&a, &["p", "readonly"])),
        (user_with(&a, &["readonly"]), user_with(&a, &["readwrite"])),
        (user_with(&deny, &["p", "readonly"]), user_with(&deny, &["readonly"])),
    ] {
        assert!(!less.permitted().is_empty() && less.permitted() != more.permitted());
        assert_eq!(less.narrowed(&more).0.permitted(), less.permitted());
        assert_eq!(more.narrowed(&less).0.permitted(), less.permitted());
    }
}

/// The user `u`, and the group `g` with a write grant on the namespace `g`.
fn user_with_grants(own: &[(&str, bool)], groups: &[&str]) -> World {
    let grant = |&(name, write): &(&str, bool)| row::TableGrant {
        warehouse: "lake".into(),
        namespace: vec![name.into()],
        write,
        revision: 1,
        ..Default::default()
    };
    let mut world = World::default();
    let table_grants = vec![grant(&("g", true))];
    world.put(
        tag::GROUP,
        "g",
        &row::GroupRow { enabled: true, table_grants, ..Default::default() },
    );
    let groups = groups.iter().map(ToString::to_string).collect();
    let table_grants = own.iter().map(grant).collect();
    world.put(
        tag::USER,
        "u",
        &row::UserRow { enabled: true, groups, table_grants, ..Default::default() },
    );
    world.indexed()
}

#[test]
fn a_table_grant_waits_and_is_named_and_its_revocation_takes_only_its_part() {
    let less = user_with_grants(&[("a", false)], &[]);
    for (more, waiting) in [
        (user_with_grants(&[("a", true)], &[]), "write on lake/a for user u"),
        (user_with_grants(&[("a", false), ("b", false)], &[]), "read on lake/b for user u"),
        (user_with_grants(&[("a", false)], &["g"]), "u"),
    ] {
        let (replica, held) = less.narrowed(&more);
        assert_eq!(replica.permitted(), less.permitted());
        assert_eq!(held.subjects.iter().map(|one| &one.name).collect::<Vec<_>>(), [waiting]);
        assert_eq!(more.narrowed(&less), (less.clone(), Narrowed::default()));
    }
}

#[test]
fn a_new_ldap_mapping_is_withheld_and_its_member_is_checked_again() {
    let mut primary = World::default();
    let user = "ldap:uid=a";
    let group = "ldap:cn=g";
    let policies = vec!["readonly".to_owned()];
    let groups = vec![group.to_owned()];
    let ldap =
        Some(row::LdapAccount { state: row::LdapState::LdapActive.into(), ..Default::default() });
    primary.put(
        tag::GROUP,
        group,
        &row::GroupRow {
            enabled: true,
            policies,
            table_grants: vec![Default::default()],
            ..Default::default()
        },
    );
    primary.put(
        tag::USER,
        user,
        &row::UserRow { enabled: true, groups, ldap, ..Default::default() },
    );
    let replica = World::default().narrowed(&primary).0;
    let mapped: row::GroupRow = replica.get(tag::GROUP, group);
    assert!(mapped.policies.is_empty() && mapped.table_grants.is_empty());
    let member: row::UserRow = replica.get(tag::USER, user);
    assert!(member.enabled && member.policies.is_empty());
    assert_eq!(member.ldap.unwrap().state(), row::LdapState::LdapUnchecked);
}

#[test]
fn too_many_denies_for_one_document_deny_everything() {
    let [old, new] = ["x", "y"].map(|stem| {
        let denies = (0..200).map(|n| statement("Deny", &format!("{stem}{n}"))).collect();
        user_with(&denies, &["p", "readonly"])
    });
    assert!(!old.permitted().is_empty() && old.narrowed(&new).0.permitted().is_empty());
}

//! Which of our actions a statement of MinIO's governs.
//!
//! MinIO authorises most requests for a version by the action on the object, and the ACL operations by the actions on
//! the bucket's policy.

use super::matches;
use crate::Action;

/// What an action is evaluated on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Admin,
    /// A bucket, or the list of buckets.
    Bucket,
    Object,
}

fn scope(action: Action) -> Option<Scope> {
    use Action as A;
    match (action, action.as_str().split_once(':')?) {
        (A::AssumeRoleWithWebIdentity, _) | (_, ("admin", _)) => Some(Scope::Admin),
        (
            A::AbortMultipartUpload | A::ListMultipartUploadParts | A::BypassGovernanceRetention,
            _,
        ) => Some(Scope::Object),
        (_, ("s3", name)) if name.contains("Object") && !name.contains("Bucket") => {
            Some(Scope::Object)
        }
        (_, ("s3", _)) => Some(Scope::Bucket),
        _ => None,
    }
}

/// The names of those `actions` that have one of the scopes, with a wildcard for a whole service.
pub(super) fn names(actions: &[Action], scopes: &[Scope]) -> Vec<String> {
    let is_wanted =
        |a: &Action| actions.contains(a) && scope(*a).is_some_and(|s| scopes.contains(&s));
    let mut names = Vec::new();
    for service in ["s3:", "admin:", "sts:"] {
        let all = Action::ALL.iter().copied();
        let all = all.filter(|action| action.as_str().starts_with(service));
        if all.clone().all(|action| is_wanted(&action)) {
            names.push(format!("{service}*"))
        } else {
            names.extend(all.filter(is_wanted).map(|action| action.to_string()))
        }
    }
    names
}

/// The `Action` or `NotAction` of a statement.
pub(super) struct Selection {
    included: Vec<String>,
    excluded: Vec<String>,
}

impl Selection {
    pub(super) fn new(included: Vec<String>, excluded: Vec<String>) -> Result<Self, String> {
        if included.is_empty() && excluded.is_empty() {
            return Err("Action is missing".to_owned());
        }
        let is_foreign = |action: &&String| {
            let service = action.split_once(':').map(|(service, _)| service);
            service.is_some_and(|service| !["s3", "admin", "sts", "kms"].contains(&service))
        };
        match included.iter().chain(&excluded).find(is_foreign) {
            Some(action) => Err(format!("the action {action:?} can't be translated")),
            None => Ok(Self { included, excluded }),
        }
    }

    /// Whether MinIO applies the statement to its action of this name.
    pub(super) fn matches(&self, name: &str) -> bool {
        let covers = |pattern: &String| {
            matches(pattern, name) || (pattern == "s3:GetObjectVersion" && name == "s3:GetObject")
        };
        (self.included.is_empty() || self.included.iter().any(covers))
            && !self.excluded.iter().any(covers)
    }

    /// Whether the statement is about administration, and so about no bucket.
    pub(super) fn ignores_resources(&self) -> bool {
        let mut services = self.included.iter().filter_map(|a| a.split_once(':'));
        services.any(|(service, _)| service != "s3")
    }

    pub(super) fn translate(&self, is_deny: bool, of_bucket: bool) -> Vec<Action> {
        let all = Action::ALL.iter().copied();
        all.filter(|action| scope(*action).is_some() && self.governs(*action, is_deny, of_bucket))
            .collect()
    }

    fn governs(&self, action: Action, is_deny: bool, of_bucket: bool) -> bool {
        use Action as A;
        let own = self.matches(action.as_str());
        let needs_also =
            |other| if is_deny { own || self.matches(other) } else { own && self.matches(other) };
        match action {
            A::DeleteObjectVersion => {
                self.matches("s3:DeleteObject") || (own && is_deny && !of_bucket)
            }
            A::ListBucketVersions => own || self.matches("s3:ListBucket"),
            A::GetObjectAttributes => needs_also("s3:GetObject"),
            A::GetObjectVersionAttributes => needs_also("s3:GetObjectVersion"),
            A::GetBucketAcl
            | A::GetObjectAcl
            | A::GetBucketWebsite
            | A::GetBucketLogging
            | A::GetBucketRequestPayment
            | A::GetAccelerateConfiguration => self.matches("s3:GetBucketPolicy"),
            A::PutBucketAcl | A::PutObjectAcl => self.matches("s3:PutBucketPolicy"),
            A::GetBucketCors => self.matches("s3:GetBucketCors"),
            A::PutBucketCors => self.matches("s3:PutBucketCors"),
            A::ConfigGet => self.matches("admin:ConfigUpdate"),
            A::AttachPolicy => own || self.matches("admin:UpdatePolicyAssociation"),
            // Both contain all secret keys.
            A::Backup => needs_also("admin:ExportIAM"),
            _ => (action.without_version()).map_or(own, |plain| self.matches(plain.as_str())),
        }
    }

    /// The actions that govern nothing here.
    pub(super) fn omitted(&self) -> impl Iterator<Item = String> {
        let is_unused = |name: &&String| {
            let alone = Self { included: vec![(*name).clone()], excluded: Vec::new() };
            Action::from_name(name).is_none() && alone.translate(false, false).is_empty()
        };
        self.included.iter().filter(is_unused).cloned()
    }
}

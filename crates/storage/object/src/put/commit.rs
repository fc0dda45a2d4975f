use super::hold::{Hold, Settled};
use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use crate::overwritten::precondition_of_write;
use crate::ranges::Via;
use crate::retained::{Keeps, removing_key, retain};
use crate::stripes::Stripes;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_proto::index::{
    self, CheckWrites, Reason, WriteState, answer, command, outcome, query,
};
use lakeport_types::WriteId;

impl Engine {
    /// Proposes a command that may refer to bytes on drives. A refusal comes back as an error.
    pub(crate) async fn commit(
        &self,
        bucket: &BucketHandle,
        hold: Option<Hold>,
        make: impl Fn(u64) -> command::Kind,
    ) -> Result<outcome::Kind, Error> {
        self.commit_via(bucket, Via::Key, hold, make).await
    }

    /// As [`Self::commit`], for a command that does not simply follow its key.
    pub(crate) async fn commit_via(
        &self,
        bucket: &BucketHandle,
        via: Via<'_>,
        mut hold: Option<Hold>,
        make: impl Fn(u64) -> command::Kind,
    ) -> Result<outcome::Kind, Error> {
        let (key, is_write) = {
            let mut command = make(bucket.range_epoch);
            (removing_key(&mut command), precondition_of_write(&mut command).is_some())
        };
        let records = is_write && !lakeport_types::BucketName::is_internal(bucket.name.as_str());
        let keeps = match key {
            Some(key) => {
                self.protect_table(bucket, &key, is_write).await?;
                self.retains(bucket, &key).await?
            }
            None => Keeps::default(),
        };
        let make = move |epoch| {
            let mut command = make(epoch);
            if keeps != Keeps::default() {
                retain(&mut command, keeps);
            }
            if records && let Some(precondition) = precondition_of_write(&mut command) {
                precondition.get_or_insert_default().records_contents = true;
            }
            command
        };
        let settled = hold.as_mut().map(|h| (h.write(), h.settle()));
        let mut is_handed_over = false;
        let proposed = self.propose_routed(bucket, via, make, &mut is_handed_over).await;
        let settled = settled.filter(|_| !is_handed_over);
        // The lease ends here: from now on the fence may pass the write.
        drop(hold);
        match proposed {
            Ok(outcome::Kind::Refused(refused))
                if is_handed_over
                    && matches!(via, Via::Key)
                    && refused.reason() == Reason::SourceGone =>
            {
                Err(Error::Unavailable {
                    what: "the key's range moved during the write; retry".to_owned(),
                })
            }
            Ok(outcome::Kind::Refused(refused)) => {
                self.clean_up_refused(settled);
                Err(Error::of_refusal(&refused, bucket.name.as_str()))
            }
            Ok(done) => Ok(done),
            Err(error) => {
                if nothing_was_proposed(&error) {
                    self.clean_up_unproposed(settled);
                }
                Err(error.into())
            }
        }
    }

    /// A last look at the placement group of a write, before its record is proposed: shards on a
    /// drive that the map no longer names don't count as flushed. The record carries the epoch of
    /// this check, so the index can refuse it if it arrives after a later drive replacement.
    pub(crate) async fn recheck(&self, stripes: &mut Stripes, hold: &Hold) -> Result<(), Error> {
        let group = self.placement(stripes.group, Freshness::Confirmed).await?;
        if group.epoch == stripes.group_epoch {
            return Ok(());
        }
        stripes.group_epoch = stripes.group_epoch.max(group.epoch);
        let before = stripes.flushed;
        for (drive, shard) in hold.targets() {
            let still_named = group.drives_of(shard.index).any(|d| d == *drive);
            if !still_named && stripes.has_bytes(shard.index) {
                stripes.flushed &= !(1 << shard.index);
            }
        }
        // With nothing lost there are as many as the write needed: a node that was down then may be up by now.
        let flushed = stripes.flushed.count_ones();
        if stripes.flushed != before && flushed < u32::from(group.write_quorum) {
            return Err(Error::Unavailable {
                what: "the placement group of the write has moved".to_owned(),
            });
        }
        Ok(())
    }

    /// The group refused the command, so it never will refer to the bytes. Asked once more by the
    /// write's name before they go: a command that was applied after all (a duplicate in flight)
    /// must win over the refusal of its twin.
    fn clean_up_refused(&self, settled: Option<(WriteId, Settled)>) {
        let Some((write, settled)) = settled else {
            return;
        };
        let engine = self.clone();
        tokio::spawn(async move {
            match engine.is_unreferenced(write).await {
                Ok(true) => settled.delete().await,
                Ok(false) => {
                    tracing::warn!(%write, "kept the shards of a rejected write, which may be referenced")
                }
                Err(error) => {
                    tracing::debug!(%write, %error, "left the shards of a rejected write for orphan collection")
                }
            }
        });
    }

    fn clean_up_unproposed(&self, settled: Option<(WriteId, Settled)>) {
        if let Some((_, settled)) = settled {
            tokio::spawn(settled.delete());
        }
    }

    async fn is_unreferenced(&self, write: WriteId) -> Result<bool, Error> {
        let ask = query::Kind::CheckWrites(CheckWrites {
            write_ids: vec![write.to_bytes().to_vec().into()],
        });
        let answer = self.metadata().query_index(write.group, ask).await?;
        let answer::Kind::WriteStates(states) = answer else {
            return Err(Error::unexpected("WriteStates", &answer));
        };
        let state = states.states.first().copied().unwrap_or_default();
        Ok(state == WriteState::InFlight as i32 || state == WriteState::Orphan as i32)
    }
}

/// Whether an error says for certain that no log holds the command.
fn nothing_was_proposed(error: &MetadataError) -> bool {
    matches!(
        error,
        MetadataError::Unavailable { .. }
            | MetadataError::TooLarge { .. }
            | MetadataError::NoSuchGroup { .. }
            | MetadataError::OutOfSpace { .. }
    )
}

impl Error {
    pub(crate) fn of_refusal(refused: &index::Refused, bucket: &str) -> Self {
        use crate::error::PartsProblem;
        match refused.reason() {
            Reason::NoSuchBucket => Self::NoSuchBucket { bucket: bucket.to_owned() },
            Reason::NoSuchKey => Self::NoSuchKey { marker: None },
            Reason::NoSuchVersion => Self::NoSuchVersion,
            Reason::NoSuchUpload => Self::NoSuchUpload,
            Reason::PreconditionFailed => Self::PreconditionFailed,
            Reason::BucketNotEmpty => Self::BucketNotEmpty { bucket: bucket.to_owned() },
            Reason::BucketExists => {
                Self::BucketExists { bucket: bucket.to_owned(), owner: String::new() }
            }
            Reason::InvalidPart => Self::Parts(PartsProblem::Invalid),
            Reason::InvalidPartOrder => Self::Parts(PartsProblem::Order),
            Reason::EntityTooSmall => Self::Parts(PartsProblem::TooSmall),
            Reason::TooManyParts => Self::Parts(PartsProblem::TooMany),
            Reason::SizeMismatch => Self::Parts(PartsProblem::WrongSize),
            Reason::ChecksumMismatch => Self::DigestMismatch { algorithm: "checksum" },
            Reason::StaleRevision => Self::StaleRevision,
            Reason::SourceGone => Self::SourceGone,
            Reason::ObjectLocked => Self::Locked { why: refused.detail.clone() },
            Reason::LockNotEnabled => Self::LOCK_NOT_ENABLED,
            Reason::LockNeedsVersioning => Self::LockNeedsVersioning,
            Reason::QuotaExceeded => Self::QuotaExceeded,
            Reason::ReadOnly => Self::ReadOnly,
            Reason::TooManyKeys => Self::InvalidRequest {
                what: "the objects of a bucket can use at most 256 master keys",
            },
            Reason::MethodNotAllowed => Self::IsDeleteMarker {
                marker: crate::error::DeleteMarker {
                    version_id: String::new(),
                    modified: lakeport_types::TimestampMs(0),
                },
            },
            // Nothing was changed, and the same request may succeed: with a new write id, or with the
            // bucket's new place.
            Reason::BelowFence
            | Reason::StaleRange
            | Reason::UnknownIncarnation
            | Reason::StaleSession => Self::Unavailable {
                what: format!("the index refused: {:?} {}", refused.reason(), refused.detail),
            },
            Reason::InvalidCommand | Reason::Unspecified => Self::Internal {
                what: format!("the index refused: {:?} {}", refused.reason(), refused.detail),
            },
        }
    }

    pub(crate) fn unexpected(expected: &'static str, got: &dyn std::fmt::Debug) -> Self {
        // The variant's name is enough, and an answer may be large.
        let got = format!("{got:?}");
        let name: String = got.chars().take_while(|c| c.is_alphanumeric()).collect();
        Self::Internal { what: format!("the index returned {name} instead of {expected}") }
    }
}

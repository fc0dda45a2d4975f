//! Bodies on their way that end when what they rest on is taken back (ARCHITECTURE.md §5): answers, and uploads.

use crate::authn::error::AuthError;
use crate::authn::principal::{Principal, Session};
use crate::authz::decision::Request;
use crate::authz::resource::{Context as RequestContext, Resource};
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use lakeport_iam::Action;
use lakeport_metadata::{Freshness, MetadataError, Plane};
use lakeport_types::{ErrorClass, HasClass};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// How often an open body is checked against control state.
const RECHECK: Duration = Duration::from_secs(1);
/// How long a body goes on while no check comes to an end: longer than an election.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(10);

type Check = BoxFuture<'static, Result<(), AuthError>>;

/// Passes pieces on, asks every second whether it still may, and ends with an error once it may not
/// ([`io::ErrorKind::PermissionDenied`]) or can't know for ten seconds ([`io::ErrorKind::TimedOut`]). With an answer the
/// error cuts the connection: what the client has is never taken for the whole.
///
/// Pieces go on while a check is under way. What is behind the stream is dropped when it is cut.
pub struct Watched<S> {
    body: Option<Pin<Box<S>>>,
    recheck: Box<dyn Fn() -> Check + Send>,
    /// The check under way.
    asking: Option<Check>,
    /// When to end unless a check succeeds; set while one is under way or the last one failed.
    give_up: Option<Instant>,
    /// The next check, or the end of the one under way.
    timer: Pin<Box<Sleep>>,
    /// When a piece was passed on during a check. The check stands still until the next poll.
    paused: Option<Instant>,
    /// No piece is passed on until a check succeeds.
    is_held: bool,
}

impl<S> Watched<S> {
    /// Watches over `body`. `recheck` is called about once a second while the stream is read;
    /// [`AuthError::Unavailable`] is no answer, every other error is a no.
    pub fn new<C, F>(body: S, recheck: C) -> Self
    where
        C: Fn() -> F + Send + 'static,
        F: Future<Output = Result<(), AuthError>> + Send + 'static,
    {
        Self {
            body: Some(Box::pin(body)),
            recheck: Box::new(move || -> Check { Box::pin(recheck()) }),
            asking: None,
            give_up: None,
            timer: Box::pin(tokio::time::sleep(RECHECK)),
            paused: None,
            is_held: false,
        }
    }

    /// Ready when the body must end, with the reason.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        // A slow client has used up the time of the check. It starts again, and the client waits for it.
        if self.paused.take().is_some_and(|since| since.elapsed() > RECHECK) {
            (self.asking, self.give_up, self.is_held) = (None, None, true);
            self.timer.as_mut().reset(Instant::now());
        }
        loop {
            let Some(asking) = &mut self.asking else {
                ready!(self.timer.as_mut().poll(cx));
                // Counted from the question: nobody asks while the client does not read.
                let give_up = Instant::now() + UNCONFIRMED_MAX;
                let give_up = *self.give_up.get_or_insert(give_up);
                self.timer.as_mut().reset(give_up);
                self.asking = Some((self.recheck)());
                continue;
            };
            match asking.as_mut().poll(cx) {
                Poll::Ready(Ok(())) => (self.give_up, self.is_held) = (None, false),
                Poll::Ready(Err(AuthError::Unavailable(_)))
                    if self.give_up.is_some_and(|at| Instant::now() < at) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(end(&error)),
                Poll::Pending => {
                    ready!(self.timer.as_mut().poll(cx));
                    let late = "timed out rechecking the request's permissions";
                    return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, late));
                }
            }
            self.asking = None;
            self.timer.as_mut().reset(Instant::now() + RECHECK);
        }
    }
}

/// Unknown is no "no".
fn end(error: &AuthError) -> io::Error {
    let kind = match error.class() {
        ErrorClass::Unauthenticated | ErrorClass::Forbidden => io::ErrorKind::PermissionDenied,
        _ => io::ErrorKind::TimedOut,
    };
    io::Error::new(kind, error.to_string())
}

impl<S, E> Stream for Watched<S>
where
    S: Stream<Item = Result<Bytes, E>>,
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    type Item = Result<Bytes, io::Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.body.is_none() {
            return Poll::Ready(None);
        }
        // The check comes first: a client that reads fast must not outrun it.
        if let Poll::Ready(reason) = this.poll_end(cx) {
            tracing::info!(%reason, "transfer aborted by the permission check");
            this.body = None;
            return Poll::Ready(Some(Err(reason)));
        }
        if this.is_held {
            return Poll::Pending;
        }
        let Some(body) = &mut this.body else {
            return Poll::Ready(None);
        };
        let piece = ready!(body.as_mut().poll_next(cx));
        this.paused = this.give_up.map(|_| Instant::now());
        if !matches!(piece, Some(Ok(_))) {
            this.body = None;
        }
        Poll::Ready(piece.map(|piece| piece.map_err(io::Error::other)))
    }
}

impl Gateway {
    /// Watches over an answer to a recipient: it ends with its token, with the token's grant on the
    /// share, and with the shared table at this generation.
    pub fn watch_grant<S>(self: &Arc<Self>, body: S, grant: Grant) -> Watched<S> {
        let gateway = Arc::clone(self);
        Watched::new(body, move || {
            let gateway = Arc::clone(&gateway);
            async move { gateway.check_grant(&grant).await }
        })
    }

    /// As [`Self::watch_grant`] for an object of the shared table: it also ends when the table loses the object's location.
    pub fn watch_shared_file<S>(
        self: &Arc<Self>,
        body: S,
        grant: Grant,
        bucket: &str,
        key: &str,
    ) -> Watched<S> {
        let gateway = Arc::clone(self);
        let object = Arc::new((bucket.to_owned(), key.to_owned()));
        Watched::new(body, move || {
            let gateway = Arc::clone(&gateway);
            let object = Arc::clone(&object);
            async move {
                gateway.check_grant(&grant).await?;
                gateway.check_location(&grant, &object.0, &object.1).await
            }
        })
    }

    /// Watches over the body of a request or its answer: it ends when whoever asked may do that no more, since their access
    /// key, they themselves or just this right are gone. That a session comes to its end by itself cuts off nothing that
    /// has begun.
    pub fn watch_request<S>(self: &Arc<Self>, body: S, allowed: Allowed) -> Watched<S> {
        let gateway = Arc::clone(self);
        let allowed = Arc::new(allowed);
        Watched::new(body, move || {
            let gateway = Arc::clone(&gateway);
            let allowed = Arc::clone(&allowed);
            async move { gateway.still_allows(&allowed).await }
        })
    }

    /// A yes from confirmed state, a no from its source.
    async fn still_allows(&self, allowed: &Allowed) -> Result<(), AuthError> {
        let Allowed { principal, action, resource, context } = allowed;
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            // What is looked up next rests on this view, or on a newer one.
            self.metadata.control(freshness).await?;
            let now = self.as_now(principal).await?;
            match self.decide(Request::new(&now, *action, resource, context)).await {
                Ok(()) => return Ok(()),
                Err(denied) if denied.is_unavailable => {
                    return Err(unconfirmed());
                }
                Err(_) => {}
            }
        }
        Err(AuthError::Withdrawn)
    }

    /// Checks the credentials of a request that has waited to start, and returns its principal with the current policies.
    pub fn reauthenticate<'a>(
        &'a self,
        principal: &'a Principal,
    ) -> BoxFuture<'a, Result<Principal, AuthError>> {
        Box::pin(async move {
            let expires = match principal {
                // Also one that could have been renewed.
                Principal::Session(session) => Some(session.expires),
                other => other.ends(),
            };
            if let Some(expires) = expires {
                let view = self.metadata.control(Freshness::Confirmed).await?;
                if expires <= view.now(self.clock.wall()) {
                    return Err(AuthError::Expired);
                }
            }
            self.as_now(principal).await
        })
    }

    /// The principal with its current policies. Fails if its access key or its user was removed or disabled.
    async fn as_now(&self, principal: &Principal) -> Result<Principal, AuthError> {
        let Principal::Session(session) = principal else {
            return self.holder_now(principal).await;
        };
        let holder = self.holder_now(&session.holder).await?;
        Ok(Principal::Session(Session { holder: Arc::new(holder), ..session.clone() }))
    }

    async fn holder_now(&self, holder: &Principal) -> Result<Principal, AuthError> {
        if let Some(session) = holder.ldap_session() {
            return self.ldap_principal_now(&holder.name(), session).await;
        }
        Ok(match holder {
            Principal::User { access_key, .. } => {
                self.lasting_credential(access_key).await?.principal
            }
            Principal::ServiceAccount(account) => {
                self.lasting_credential(&account.access_key).await?.principal
            }
            Principal::WebIdentity(identity) => {
                Principal::WebIdentity(self.identity_now(identity).await?)
            }
            as_they_were => as_they_were.clone(),
        })
    }
}

/// For a decision that can't be made now.
pub(crate) fn unconfirmed() -> AuthError {
    AuthError::Unavailable(MetadataError::Unavailable {
        plane: Plane::Control,
        reason: "not_confirmed",
    })
}

/// What a request was allowed when it came.
#[derive(Clone, Debug)]
pub struct Allowed {
    pub principal: Principal,
    pub action: Action,
    pub resource: Resource,
    pub context: RequestContext,
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt;

    /// A piece every 100 ms, without end.
    fn pieces() -> impl Stream<Item = Result<Bytes, io::Error>> {
        futures::stream::unfold((), |()| async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Some((Ok(Bytes::from_static(b"x")), ()))
        })
    }

    fn unavailable() -> Result<(), AuthError> {
        Err(AuthError::Unavailable(MetadataError::Unavailable {
            plane: Plane::Control,
            reason: "no_quorum",
        }))
    }

    /// Seconds until an answer is cut, when checks are answered so at each second.
    async fn cut_after(answer: fn(u64) -> Result<(), AuthError>) -> u64 {
        let started = Instant::now();
        let recheck = move || async move { answer(started.elapsed().as_secs()) };
        let mut body = Watched::new(pieces(), recheck);
        while let Some(piece) = body.next().await {
            if piece.is_err() {
                assert!(body.next().await.is_none());
                return started.elapsed().as_secs();
            }
        }
        panic!("it ended as if it were whole");
    }

    #[test]
    fn only_a_no_is_a_no() {
        let kind = |error: AuthError| end(&error).kind();
        for no in [AuthError::Withdrawn, AuthError::UnknownKey] {
            assert_eq!(kind(no), io::ErrorKind::PermissionDenied);
        }
        let unreadable = AuthError::Sealed(crate::SealError);
        assert_eq!(kind(unreadable), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn a_no_ends_it_within_a_second() {
        let revoked = |second: u64| match second {
            0..5 => Ok(()),
            _ => Err(AuthError::UnknownKey),
        };
        assert_eq!(cut_after(revoked).await, 5);
    }

    #[tokio::test(start_paused = true)]
    async fn an_election_does_not_end_it() {
        let elected = |second: u64| match second {
            3..8 => unavailable(),
            0..30 => Ok(()),
            _ => Err(AuthError::UnknownKey),
        };
        assert_eq!(cut_after(elected).await, 30);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_quorum_ends_it() {
        let lost = |second: u64| match second {
            0..3 => Ok(()),
            _ => unavailable(),
        };
        assert!((13..=14).contains(&cut_after(lost).await));
    }

    #[tokio::test(start_paused = true)]
    async fn a_check_without_an_answer_holds_nothing_up_and_ends_it() {
        let started = Instant::now();
        let mut body = Watched::new(pieces(), std::future::pending::<Result<(), AuthError>>);
        let mut n_pieces = 0;
        while let Some(Ok(_)) = body.next().await {
            n_pieces += 1;
        }
        assert!((11..=12).contains(&started.elapsed().as_secs()));
        assert!(n_pieces > 100, "{n_pieces}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_gets_pieces_only_while_checks_succeed() {
        for (is_confirmed, expected) in [(true, 6), (false, 2)] {
            let check = move || async move {
                for _round_trip in 0..2 {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                if is_confirmed { Ok(()) } else { unavailable() }
            };
            let ready = futures::stream::iter(0..6).map(|_| Ok::<_, io::Error>(Bytes::new()));
            let mut body = Watched::new(ready, check);
            let mut n_pieces = 0;
            while let Some(Ok(_)) = body.next().await {
                n_pieces += 1;
                tokio::time::sleep(2 * UNCONFIRMED_MAX).await;
            }
            assert_eq!(n_pieces, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_pauses_is_not_cut() {
        let slow_yes = || async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            Ok(())
        };
        let mut body = Watched::new(pieces(), slow_yes);
        for _ in 0..3 {
            assert!(body.next().await.unwrap().is_ok());
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
    }
}

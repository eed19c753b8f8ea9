//! Request bodies, with limits for each body and for all bodies together.

use std::borrow::Cow;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, stream};
use http_body_util::BodyExt;
use hyper::body::Body;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use holdfast_backend::logical::{Error, Request};

use crate::Handler;
use crate::error::Refusal;
use holdfast_base::limits::http as limits;
use holdfast_base::limits::tenant::{BODY_DIVISOR, LARGE_BODY_DIVISOR};
use holdfast_base::runtime::shares::{SemaphoreTable, TenantId};

/// Limits the bytes of all bodies in memory, on all listeners together.
#[derive(Clone, Debug)]
pub struct BodyBudget {
    classes: Arc<SizeClasses>,
    /// The limits of [`BodyBudget::anonymous_budget`].
    anonymous: Arc<SizeClasses>,
    heads: Arc<Semaphore>,
    wait: Duration,
    tenant: Option<TenantId>,
}

/// Small and large bodies have separate limits, so that a few slow clients with large bodies do not block all others.
#[derive(Debug)]
struct SizeClasses {
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
    large_total: u32,
    /// For small and for large bodies.
    tenant_bodies: [TenantLane; 2],
    parsed: [ParsedLane; 2],
}

/// The part of a lane that each tenant may hold. A request waits for this part first, so that it keeps no other tenant
/// waiting meanwhile. It keeps the part while it waits for the tenant's database.
#[derive(Debug)]
struct TenantLane {
    shares: SemaphoreTable<TenantId>,
    limit: usize,
}

impl TenantLane {
    fn new(limit: usize) -> TenantLane {
        TenantLane { shares: SemaphoreTable::default(), limit }
    }

    /// A single body may exceed the limit.
    async fn take(
        &self,
        tenant: Option<TenantId>,
        bytes: usize,
        wait: Duration,
    ) -> Result<Option<OwnedSemaphorePermit>, Refusal> {
        let Some(tenant) = tenant else { return Ok(None) };
        let share = self.shares.acquire_many(tenant, permits(bytes.min(self.limit)), self.limit);
        Box::pin(tokio::time::timeout(wait, share)).await.map(Some).map_err(|_| busy_refusal())
    }
}

/// The memory for the parsed values of bodies.
#[derive(Debug)]
struct ParsedLane {
    all: Arc<Semaphore>,
    total: usize,
    of_tenant: TenantLane,
}

impl ParsedLane {
    fn new(total: usize) -> ParsedLane {
        ParsedLane { all: Arc::new(Semaphore::new(total)), total, of_tenant: TenantLane::new(total / BODY_DIVISOR) }
    }
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// The estimated memory that a request needs beside its body, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParsedSize {
    values: usize,
    texts: usize,
}

impl ParsedSize {
    /// Reads the whole body, so a long one needs another thread.
    pub(crate) fn of(body: &[u8]) -> ParsedSize {
        // If the texts of small bodies counted, slow requests with large ones could keep them waiting.
        let texts = if body.len() > limits::BODY_SMALL { body.len() * limits::TEXT_COPIES } else { 0 };
        ParsedSize { values: crate::fields::parsed_size(body), texts }
    }

    pub(crate) fn is_free(self) -> bool {
        self.total() <= limits::PARSED_FREE
    }

    fn total(self) -> usize {
        self.values + self.texts
    }
}

impl SizeClasses {
    /// Creates lanes with the limits divided by `divisor`.
    fn new(small: usize, large: usize, divisor: usize) -> Arc<SizeClasses> {
        let large_total = permits(large / divisor);
        Arc::new(SizeClasses {
            small: Arc::new(Semaphore::new(small / divisor)),
            large: Arc::new(Semaphore::new(large_total as usize)),
            large_total,
            tenant_bodies: [small / divisor / BODY_DIVISOR, large / divisor / LARGE_BODY_DIVISOR].map(TenantLane::new),
            parsed: [limits::SMALL_PARSED_AT_ONCE / divisor, limits::LARGE_PARSED_AT_ONCE / divisor]
                .map(ParsedLane::new),
        })
    }
}

impl BodyBudget {
    /// Creates the budget. `small` and `large` are the limits in bytes, and `wait` is the maximum time that a body
    /// waits for its share.
    pub fn new(small: usize, large: usize, wait: Duration) -> BodyBudget {
        BodyBudget {
            classes: SizeClasses::new(small, large, 1),
            anonymous: SizeClasses::new(small, large, limits::ANONYMOUS_DIVISOR),
            heads: Arc::new(Semaphore::new(limits::LONG_HEADS_AT_ONCE)),
            wait,
            tenant: None,
        }
    }

    /// Creates a budget with the server's limits.
    pub(crate) fn with_default_limits() -> BodyBudget {
        BodyBudget::new(limits::SMALL_BODIES_AT_ONCE, limits::LARGE_BODIES_AT_ONCE, limits::BODY_WAIT)
    }

    /// Returns the separate budget for logins and other requests without a valid token. Such a request keeps its share
    /// while it waits for a thread or a directory, so strangers could otherwise stop the writes of all clients.
    pub(crate) fn anonymous_budget(&self) -> BodyBudget {
        BodyBudget { classes: Arc::clone(&self.anonymous), ..self.clone() }
    }

    pub(crate) fn for_caller(&self, is_anonymous: bool, tenant: Option<TenantId>) -> Cow<'_, BodyBudget> {
        match (is_anonymous, tenant) {
            (false, None) => Cow::Borrowed(self),
            (false, _) => Cow::Owned(BodyBudget { tenant, ..self.clone() }),
            (true, _) => Cow::Owned(BodyBudget { tenant, ..self.anonymous_budget() }),
        }
    }

    /// Returns the budget of the caller of a request that has no fields yet.
    ///
    /// # Errors
    /// If the client has used up its rate limit.
    pub(crate) async fn for_request(
        &self,
        handler: &dyn Handler,
        request: &Request,
    ) -> Result<Cow<'_, BodyBudget>, Error> {
        let is_anonymous = handler.admit(request, true).await?.is_some();
        Ok(self.for_caller(is_anonymous, handler.tenant_of(request).await))
    }

    async fn take_tenant_share(&self, bytes: usize, wait: Duration) -> Result<Option<OwnedSemaphorePermit>, Refusal> {
        self.classes.tenant_bodies[usize::from(bytes > limits::BODY_SMALL)].take(self.tenant, bytes, wait).await
    }

    /// Waits for a share of `bytes`, for a body that has no share yet.
    async fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Refusal> {
        self.acquire_permits(self.semaphore_for(bytes), self.clamp_to_limit(bytes)).await
    }

    /// Waits for a share for the parsed values of a body. The share is released together with the body.
    ///
    /// # Errors
    /// 503 if the values of other bodies take all memory for too long.
    pub(crate) async fn reserve_parsed(&self, body: &mut BufferedBody, size: ParsedSize) -> Result<(), Refusal> {
        if !size.is_free() {
            let lane = &self.classes.parsed[usize::from(size.total() > limits::PARSED_SMALL)];
            // The longest texts leave room for another client.
            let bytes = size.total().min(lane.of_tenant.limit).max(size.values).min(lane.total);
            let of_tenant = lane.of_tenant.take(self.tenant, bytes, self.wait).await?;
            body._parsed = [of_tenant, Some(self.acquire_permits(&lane.all, permits(bytes)).await?)];
        }
        Ok(())
    }

    async fn acquire_permits(&self, lane: &Arc<Semaphore>, wanted: u32) -> Result<OwnedSemaphorePermit, Refusal> {
        if let Ok(share) = Arc::clone(lane).try_acquire_many_owned(wanted) {
            return Ok(share);
        }
        let share = Arc::clone(lane).acquire_many_owned(wanted);
        tokio::time::timeout(self.wait, share).await.ok().and_then(Result::ok).ok_or_else(busy_refusal)
    }

    fn semaphore_for(&self, bytes: usize) -> &Arc<Semaphore> {
        if bytes > limits::BODY_SMALL { &self.classes.large } else { &self.classes.small }
    }

    /// Takes a share for the headers of a request if they are long, because they stay in memory while the body is read.
    ///
    /// # Errors
    /// 503 if the long headers of other requests take all of the limit.
    pub fn reserve_headers(&self, headers: &http::HeaderMap) -> Result<Option<OwnedSemaphorePermit>, Refusal> {
        let bytes = header_bytes(headers);
        if bytes <= limits::HEAD_SMALL {
            return Ok(None);
        }
        let share = Arc::clone(&self.heads).try_acquire_many_owned(permits(bytes));
        share.map(Some).map_err(|_| busy_refusal())
    }

    /// Increases the share of a body, but never waits: two bodies that hold a share and wait for more would be a
    /// deadlock.
    fn try_grow(&self, share: &mut OwnedSemaphorePermit, bytes: usize) -> bool {
        let (held, wanted) = (permits(share.num_permits()), self.clamp_to_limit(bytes));
        if wanted <= held {
            return true;
        }
        let lane = self.semaphore_for(bytes);
        // A body that has become large gets a share of the other limit instead.
        let held = if Arc::ptr_eq(lane, share.semaphore()) { held } else { 0 };
        // Doubles the share, so that a body of many small frames asks rarely; if that is too much, takes the exact
        // size.
        // A tenant's account has only the exact size.
        let factor = if self.tenant.is_some() { 1 } else { 2 };
        for ask in [wanted.max(self.clamp_to_limit(held as usize * factor)), wanted] {
            if let Ok(more) = Arc::clone(lane).try_acquire_many_owned(ask - held) {
                match held {
                    0 => *share = more,
                    _ => share.merge(more),
                }
                return true;
            }
        }
        false
    }

    fn clamp_to_limit(&self, bytes: usize) -> u32 {
        permits(bytes).min(self.classes.large_total)
    }
}

pub(crate) fn header_bytes(headers: &http::HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum()
}

fn busy_refusal() -> Refusal {
    Refusal::Core(Error::Unavailable("too many large requests at once".to_string()))
}

/// A body and its share of the limit, which is released on drop.
#[derive(Debug, Default)]
pub struct BufferedBody {
    pub bytes: Bytes,
    _share: Option<OwnedSemaphorePermit>,
    /// The same share in the account of the tenant.
    _tenant_share: Option<OwnedSemaphorePermit>,
    _parsed: [Option<OwnedSemaphorePermit>; 2],
    _request_permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl BufferedBody {
    /// Stores `place` together with the body, so that it is released at the end of the request.
    #[must_use]
    pub fn with_permit(self, place: Option<Arc<OwnedSemaphorePermit>>) -> BufferedBody {
        BufferedBody { _request_permit: place, ..self }
    }
}

/// Reads a whole body of at most `limit` bytes. If the body is refused, the rest is read and dropped for a short time,
/// so that the client can read the answer.
///
/// # Errors
/// 413 above `limit`, 503 if other bodies take all memory, 408 if the body is too slow, 400 if the client disconnected.
pub async fn read<B>(body: B, limit: usize, budget: &BodyBudget) -> Result<BufferedBody, Refusal>
where
    B: Body<Data = Bytes>,
{
    if body.is_end_stream() {
        return Ok(BufferedBody::default());
    }
    let mut body = pin!(body);
    let result = read_frames(&mut body, limit, budget).await;
    if matches!(result, Err(Refusal::Core(Error::TooLarge | Error::Unavailable(_)))) {
        discard(body).await;
    }
    result
}

/// Reads and drops the rest of a body for a short time. If a part is left, hyper closes the connection after the
/// answer, and the client may see a reset instead of the answer.
pub async fn discard<B: Body>(mut body: Pin<&mut B>) {
    if !body.is_end_stream() {
        let rest = async { while let Some(Ok(_)) = body.frame().await {} };
        let _ = tokio::time::timeout(limits::DISCARD_TIME, rest).await;
    }
}

async fn read_frames<B>(body: &mut Pin<&mut B>, limit: usize, budget: &BodyBudget) -> Result<BufferedBody, Refusal>
where
    B: Body<Data = Bytes>,
{
    let hint = body.size_hint();
    let announced = usize::try_from(hint.lower()).unwrap_or(usize::MAX);
    if announced > limit {
        return Err(Refusal::Core(Error::TooLarge));
    }
    // A large body waits for its whole share first: otherwise several bodies could all hold a part and none could be
    // completed. A small body takes a share only for the bytes that have arrived, so that clients that announce bodies
    // and send nothing block nobody.
    let (mut tenant_share, mut share) = match announced > limits::BODY_SMALL {
        true => (budget.take_tenant_share(announced, budget.wait).await?, Some(budget.reserve(announced).await?)),
        false => (None, None),
    };
    let mut whole = Bytes::new();
    let mut joined = BytesMut::new();
    let mut len = 0;
    let mut pace = ReadDeadline::new();
    while let Some(frame) = pace.next_frame(body, len).await? {
        let frame = frame.map_err(|_| Refusal::invalid("the request's body is incomplete"))?;
        let Ok(data) = frame.into_data() else { continue };
        len += data.len();
        if len > limit {
            return Err(Refusal::Core(Error::TooLarge));
        }
        let grown = share.as_mut().is_some_and(|share| budget.try_grow(share, len));
        if !grown && share.is_some() && len > limits::BODY_SMALL {
            return Err(busy_refusal());
        }
        if !grown {
            // Releases the share while it waits, so that two bodies cannot block each other.
            drop(share.take());
            share = Some(budget.reserve(len).await?);
            // The time of this wait is not the client's fault.
            pace = ReadDeadline::new();
        }
        if announced <= limits::BODY_SMALL || len > announced {
            drop(tenant_share.take());
            // These bytes are in memory already, so they must not wait.
            tenant_share = budget.take_tenant_share(len, Duration::ZERO).await?;
        }
        // Most bodies are one frame and need no copy.
        if whole.is_empty() && joined.is_empty() {
            whole = data;
            continue;
        }
        if joined.is_empty() {
            joined.reserve(announced.max(len));
            joined.extend_from_slice(&std::mem::take(&mut whole));
        }
        joined.extend_from_slice(&data);
    }
    let bytes = if joined.is_empty() { whole } else { joined.freeze() };
    Ok(BufferedBody { bytes, _share: share, _tenant_share: tenant_share, ..BufferedBody::default() })
}

/// Returns a stream of a body of any length. The client has a deadline for each [`limits::BODY_PIECE`], without the
/// time in which the receiver was busy. If the receiver stops early, the rest is read and dropped for a short time
/// while the answer is sent.
pub fn stream_body(
    body: axum::body::Body,
    headers: &http::HeaderMap,
) -> impl Stream<Item = Result<Bytes, Error>> + use<> {
    let waits = headers.get(http::header::EXPECT).is_some();
    let rest = UnreadBody { body: Some(body), client_may_send: !waits };
    stream::unfold(Some((rest, 0, Duration::ZERO)), |state| async move {
        let (mut rest, mut len, mut waited) = state?;
        rest.client_may_send = true;
        loop {
            let began = tokio::time::Instant::now();
            let left = limits::BODY_PIECE_TIME.saturating_sub(waited);
            let failed = match tokio::time::timeout(left, rest.body.as_mut()?.frame()).await {
                Ok(None) => return None,
                Ok(Some(Ok(frame))) => {
                    waited += began.elapsed();
                    let Ok(data) = frame.into_data() else { continue };
                    len += data.len();
                    if len >= limits::BODY_PIECE {
                        (len, waited) = (0, Duration::ZERO);
                    }
                    return Some((Ok(data), Some((rest, len, waited))));
                }
                Ok(Some(Err(_))) => "the request's body is incomplete",
                Err(_) => "the request's body did not arrive in time",
            };
            return Some((Err(Error::invalid(failed)), None));
        }
    })
}

/// A body that may not have been read to its end.
struct UnreadBody {
    body: Option<axum::body::Body>,
    /// True once the client may send the body. With `Expect: 100-continue` it waits for that.
    client_may_send: bool,
}

impl Drop for UnreadBody {
    fn drop(&mut self) {
        if let Some(mut body) = self.body.take().filter(|body| self.client_may_send && !body.is_end_stream()) {
            tokio::spawn(async move { discard(Pin::new(&mut body)).await });
        }
    }
}

/// A deadline for each part of a body, so that slow clients do not block others.
struct ReadDeadline {
    until: tokio::time::Instant,
    extend_at_len: usize,
}

impl ReadDeadline {
    fn new() -> ReadDeadline {
        ReadDeadline { until: tokio::time::Instant::now() + limits::BODY_PIECE_TIME, extend_at_len: limits::BODY_PIECE }
    }

    async fn next_frame<B: Body<Data = Bytes>>(
        &mut self,
        body: &mut Pin<&mut B>,
        len: usize,
    ) -> Result<Option<Result<hyper::body::Frame<Bytes>, B::Error>>, Refusal> {
        if len >= self.extend_at_len {
            *self = ReadDeadline { extend_at_len: len + limits::BODY_PIECE, ..ReadDeadline::new() };
        }
        tokio::time::timeout_at(self.until, body.frame()).await.map_err(|_| Refusal::SlowBody)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream;
    use http_body_util::{Full, StreamBody};
    use hyper::body::Frame;

    use super::*;

    fn budget(large: usize) -> BodyBudget {
        BodyBudget::new(limits::BODY_SMALL * 4, large, Duration::from_millis(200))
    }

    fn free_permits(budget: &BodyBudget) -> (usize, usize) {
        (budget.classes.small.available_permits(), budget.classes.large.available_permits())
    }

    fn chunks(sizes: &[usize]) -> impl Body<Data = Bytes, Error = Infallible> + use<> {
        let frames: Vec<_> = sizes.iter().map(|size| Ok(Frame::data(Bytes::from(vec![b'a'; *size])))).collect();
        StreamBody::new(stream::iter(frames))
    }

    #[tokio::test]
    async fn bodies_over_the_limit_are_refused() {
        let budget = budget(1000);
        let full = |size| Full::new(Bytes::from(vec![b'a'; size]));
        assert_eq!(read(full(100), 100, &budget).await.unwrap().bytes.len(), 100);
        assert_eq!(read(full(101), 100, &budget).await.unwrap_err(), Refusal::Core(Error::TooLarge));
        assert_eq!(read(chunks(&[40, 40, 20]), 100, &budget).await.unwrap().bytes.len(), 100);
        assert_eq!(read(chunks(&[40, 40, 21]), 100, &budget).await.unwrap_err(), Refusal::Core(Error::TooLarge));
        assert_eq!(read(full(0), 100, &budget).await.unwrap().bytes.len(), 0);
        assert_eq!(free_permits(&budget), (limits::BODY_SMALL * 4, 1000));
    }

    #[tokio::test]
    async fn the_budget_bounds_all_bodies_together() {
        const KIB: usize = 1024;
        let budget = budget(100 * KIB);
        let full = |size: usize| Full::new(Bytes::from(vec![0; size]));
        let first = read(chunks(&[30 * KIB, 30 * KIB, 10 * KIB]), 1000 * KIB, &budget).await.unwrap();
        let refused = read(full(90 * KIB), 1000 * KIB, &budget).await.unwrap_err();
        assert!(matches!(refused, Refusal::Core(Error::Unavailable(_))), "{refused:?}");
        // Small bodies have their own limit.
        assert_eq!(read(full(10 * KIB), 1000 * KIB, &budget).await.unwrap().bytes.len(), 10 * KIB);
        let waiting = tokio::spawn({
            let budget = budget.clone();
            async move { read(full(90 * KIB), 1000 * KIB, &budget).await }
        });
        tokio::time::sleep(Duration::from_millis(50)).await;
        drop(first);
        assert_eq!(waiting.await.unwrap().unwrap().bytes.len(), 90 * KIB);
        // A body above the limit waits for the whole limit and is not refused.
        assert_eq!(read(full(150 * KIB), 200 * KIB, &budget).await.unwrap().bytes.len(), 150 * KIB);
        assert_eq!(free_permits(&budget), (limits::BODY_SMALL * 4, 100 * KIB));
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_waits_for_its_part_of_the_parsed_memory() {
        let budget = BodyBudget::with_default_limits();
        let reserve = async |tenant: u32, size: ParsedSize| {
            let mut body = BufferedBody::default();
            budget.for_caller(false, Some(TenantId(tenant))).reserve_parsed(&mut body, size).await.map(|()| body)
        };
        let longest = ParsedSize { values: 0, texts: limits::REQUEST_SIZE * limits::TEXT_COPIES };
        let long = ParsedSize::of(format!(r#"{{"a":"{}"}}"#, "a".repeat(limits::PARSED_SMALL / 2)).as_bytes());
        let held = reserve(1, longest).await.unwrap();
        let (waiting, other) = tokio::join!(reserve(1, long), reserve(2, longest));
        assert_eq!((waiting.err(), other.err()), (Some(busy_refusal()), None));
        let (waiting, ()) = tokio::join!(biased; reserve(1, long), async { drop(held) });
        assert!(waiting.is_ok());
    }

    #[tokio::test]
    async fn a_tenant_takes_only_its_part_of_the_memory() {
        let budget = BodyBudget::new(100, 4 << 20, Duration::ZERO);
        let send = async |tenant: Option<u32>, bytes: usize| {
            let body = http_body_util::Full::new(Bytes::from(vec![0; bytes]));
            read(body, usize::MAX, &budget.for_caller(false, tenant.map(TenantId))).await
        };
        for part in [50, 1 << 20] {
            let held = send(Some(1), part).await;
            assert!(held.is_ok() && send(Some(1), part / 2).await.is_err());
            assert!(send(Some(2), part).await.is_ok() && send(None, part).await.is_ok());
            drop(held);
            assert!(send(Some(1), part).await.is_ok());
        }
    }
}

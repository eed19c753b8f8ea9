//! Puts large futures on the heap.

use std::pin::Pin;

/// Like `Box::pin(create())`, which would build the future on the stack and copy all of it. A new future of a request
/// has kilobytes, of which only its arguments are set. With the allocation first, the compiler writes only those.
#[inline(always)]
pub fn box_in_place<F: Future>(create: impl FnOnce() -> F) -> Pin<Box<F>> {
    let place = Box::new_uninit();
    Box::into_pin(Box::write(place, create()))
}

//! The pages of a thread. mimalloc gives each thread its own for each size of block, and keeps them until the thread ends.

/// Gives this thread's pages to all threads, as the end of the thread would. Its blocks stay valid, and its next allocation
/// takes pages again. Does nothing on the main thread, whose state mimalloc does not create a second time.
#[allow(unsafe_code, reason = "mimalloc's threads have no safe wrapper")]
pub fn release_thread_pages() {
    #[cfg(target_os = "linux")]
    {
        unsafe extern "C" {
            fn mi_thread_done();
            fn mi_thread_init();
        }
        // SAFETY: gettid(2) has no arguments. mimalloc lets a thread allocate and free after `mi_thread_done`, because
        // destructors of thread-local variables do so, and we hold no handle of a heap.
        unsafe {
            if libc::syscall(libc::SYS_gettid) != libc::c_long::from(libc::getpid()) {
                mi_thread_done();
                // mimalloc still has the freed heap registered for the end of the thread. A new, empty one replaces it.
                mi_thread_init();
            }
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
#[allow(unsafe_code, reason = "the tests call the allocator directly")]
#[allow(clippy::disallowed_methods, reason = "the tests need real threads")]
mod tests {
    use std::alloc::{GlobalAlloc, Layout};
    use std::sync::mpsc;
    use std::thread;

    use super::*;
    use crate::Allocator;

    /// The size and alignment of mimalloc's pages for small blocks.
    const PAGE_BYTES: usize = 64 << 10;

    /// A block whose bytes are all equal.
    struct Block {
        address: usize,
        layout: Layout,
    }

    impl Block {
        fn new(size: usize, byte: u8) -> Block {
            let layout = Layout::array::<u8>(size).unwrap();
            let pointer = unsafe { Allocator.alloc(layout) };
            unsafe { pointer.write_bytes(byte, size) };
            Block { address: pointer as usize, layout }
        }

        fn page(&self) -> usize {
            self.address / PAGE_BYTES
        }

        fn check_and_free(self, byte: u8) {
            let bytes = unsafe { std::slice::from_raw_parts(self.address as *const u8, self.layout.size()) };
            assert!(bytes.iter().all(|found| *found == byte));
            unsafe { Allocator.dealloc(self.address as *mut u8, self.layout) };
        }
    }

    /// Returns whether a new thread uses the page of a running one, which has called `step`.
    fn is_page_shared_after(size: usize, step: fn()) -> bool {
        let owner = thread::spawn(move || {
            let block = Block::new(size, 0);
            step();
            thread::spawn(move || Block::new(size, 0)).join().unwrap().page() == block.page()
        });
        owner.join().unwrap()
    }

    #[test]
    fn released_pages_serve_other_threads() {
        // No other test allocates blocks of these sizes.
        assert!(!is_page_shared_after(1500, || {}));
        assert!(is_page_shared_after(3000, release_thread_pages));
    }

    /// Returns the heap that mimalloc frees when this thread ends.
    fn heap_at_exit() -> usize {
        unsafe extern "C" {
            static _mi_heap_default_key: libc::pthread_key_t;
        }
        unsafe { libc::pthread_getspecific(_mi_heap_default_key) as usize }
    }

    #[test]
    fn a_thread_that_ends_after_a_release_frees_only_its_own_heap() {
        let allocate = || Block::new(8, 0).check_and_free(0);
        let owner = thread::spawn(move || {
            allocate();
            release_thread_pages();
            let other = thread::spawn(move || {
                allocate();
                heap_at_exit()
            });
            assert_ne!(other.join().unwrap(), heap_at_exit());
        });
        owner.join().unwrap();
    }

    /// An update of mimalloc may no longer let a thread go on.
    #[test]
    fn blocks_survive_releases_on_all_threads() {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..4).map(|_| mpsc::channel::<(Block, u8)>()).unzip();
        let start = |receiver: mpsc::Receiver<(Block, u8)>| {
            let senders = senders.clone();
            thread::spawn(move || {
                for step in 0..100_000 {
                    let (size, byte) = (1 + step % 500, step as u8);
                    senders[step % senders.len()].send((Block::new(size, byte), byte)).unwrap();
                    if step % 50 == 0 {
                        release_thread_pages();
                        receiver.try_iter().for_each(|(block, byte)| block.check_and_free(byte));
                    }
                }
                drop(senders);
                receiver.iter().for_each(|(block, byte)| block.check_and_free(byte));
            })
        };
        let threads: Vec<_> = receivers.into_iter().map(start).collect();
        drop(senders);
        threads.into_iter().for_each(|thread| thread.join().unwrap());
    }
}

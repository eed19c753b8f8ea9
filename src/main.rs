//! The program: server, command line client and, under another name, `vault` or `bao`.

// The check is here and not in the library, which a release of the simulator needs with its planted bugs.
#[cfg(all(feature = "mutants", not(debug_assertions)))]
compile_error!("the feature `mutants` adds deliberate bugs: it is for simulations, never for a release of the server");

// A package can also enable the feature in the lowest crate alone.
const _: () = assert!(
    cfg!(debug_assertions) || !holdfast_base::runtime::failpoint::HAS_MUTANTS,
    "holdfast-base has the feature `mutants`, which is never for a release of the server"
);

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: holdfast_allocator::Allocator = holdfast_allocator::Allocator;

fn main() -> ExitCode {
    holdfast_allocator::use_one_arena();
    holdfast_allocator::return_free_memory_soon();
    let code = holdfast::cli::run(std::env::args_os());
    holdfast_allocator::skip_destructors(code);
    code
}

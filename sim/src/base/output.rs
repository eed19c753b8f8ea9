//! Replaces `print!`, `println!` and `eprintln!`, because those of the standard library panic when the output is closed.
//! The macros apply to this whole crate; other crates import them.

use std::fmt;
use std::io::{self, Write};

use super::outcome::ViolationClass;

/// The exit code of a process that SIGPIPE has ended.
pub const EXIT_CLOSED_OUTPUT: i32 = 141;

#[macro_export]
macro_rules! print {
    ($($text:tt)*) => { $crate::base::output::write_stdout(format_args!($($text)*)) };
}

#[macro_export]
macro_rules! println {
    ($($text:tt)*) => { $crate::base::output::write_stdout(format_args!("{}\n", format_args!($($text)*))) };
}

#[macro_export]
macro_rules! eprintln {
    ($($text:tt)*) => { $crate::base::output::write_stderr(format_args!("{}\n", format_args!($($text)*))) };
}

/// Ends the process if the text cannot be written: nobody would get the further results either.
pub fn write_stdout(text: fmt::Arguments<'_>) {
    let mut stdout = io::stdout().lock();
    match stdout.write_fmt(text).and_then(|()| stdout.flush()) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => holdfast_allocator::exit(EXIT_CLOSED_OUTPUT),
        Err(error) => {
            write_stderr(format_args!("error: standard output: {error}\n"));
            holdfast_allocator::exit(ViolationClass::Harness as i32);
        }
    }
}

/// Drops the text if it cannot be written: the exit code still has the result.
pub fn write_stderr(text: fmt::Arguments<'_>) {
    let _ = io::stderr().lock().write_fmt(text);
}

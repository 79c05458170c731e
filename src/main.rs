//! The entry point, which only calls the library. `child/inherited.rs` explains why it bypasses
//! Rust's `main`.
#![no_main]

#[cfg(not(target_os = "linux"))]
compile_error!(
    "redlock-run can be built for Linux only: it needs that kernel to kill orphaned jobs"
);

#[cfg(target_os = "linux")]
#[unsafe(no_mangle)]
extern "C" fn main(argc: i32, argv: *mut *mut std::ffi::c_char) -> i32 {
    // SAFETY: the C library has passed `argc` and `argv`.
    unsafe { redlock_run::child::record_argv(argc, argv) };
    redlock_run::main()
}

//! Runs async commands.

use exit_code::Failure;

/// Runs a command to its end. One thread is enough, and it starts faster.
pub fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    // Boxed, so that `block_on` is compiled once for all commands.
    let command = futures::FutureExt::boxed_local(command);
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::failed)?.block_on(command)
}

/// Exports each `module::Type`, with a method `run` that blocks on `module::run`.
///
/// An async function is compiled in the crate that polls it. Without this method, that would be the executable's crate.
#[macro_export]
macro_rules! export_commands {
    ($($module:ident::$command:ident),+ $(,)?) => {$(
        pub use $module::$command;

        impl $command {
            /// Runs the command to its end.
            pub fn run(self) -> Result<(), ::exit_code::Failure> {
                $crate::dispatch::block_on($module::run(self))
            }
        }
    )+};
}

//! The binary `pontoon`. Its code is in a library to shorten the build: Cargo compiles a library in parallel
//! with its dependency `pontoon-sql`, whereas a binary waits until all its dependencies are finished.

fn main() -> std::process::ExitCode {
    pontoon::run()
}

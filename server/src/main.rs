//! The binary `pontoon`. Its code is a library, which Cargo compiles beside `pontoon-sql`; a binary has to
//! wait until all its dependencies are finished.

fn main() -> std::process::ExitCode {
    pontoon::run()
}

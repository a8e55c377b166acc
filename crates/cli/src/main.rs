//! The `ordo` program.

fn main() -> std::process::ExitCode {
    ordo::main()
}

//! Records the directory of a shared RocksDB library in this package's programs, because tests start some of them with an
//! empty environment.

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if let Ok(directory) = std::env::var("ROCKSDB_LIB_DIR") {
        println!("cargo::rustc-link-arg-bins=-Wl,-rpath,{directory}");
    }
}

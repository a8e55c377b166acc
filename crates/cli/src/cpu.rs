//! Warns at startup if the CPU lacks an instruction set extension that this build uses, to explain a later
//! illegal-instruction crash.

use std::arch::x86_64::__cpuid;

/// The required CPU extensions, each with its bit in ECX of CPUID leaf 1. `is_x86_feature_detected!` cannot be used,
/// because it returns true for any feature enabled at compile time.
const EXTENSIONS: [(&str, u32); 5] = [
    ("SSSE3", 9),
    ("SSE4.1", 19),
    ("SSE4.2", 20),
    ("POPCNT", 23),
    ("PCLMULQDQ", 1),
];

/// Prints a warning for each required instruction set extension that this CPU lacks. This is not an error, because some
/// commands work without them.
pub fn check() {
    let present = __cpuid(1).ecx;
    for (name, bit) in EXTENSIONS {
        if present & (1 << bit) == 0 {
            eprintln!(
                "ordo: this CPU lacks {name}, so the program may end with an illegal instruction; give a virtual \
                 machine the CPU type `host`, or `Westmere` or later"
            );
        }
    }
}

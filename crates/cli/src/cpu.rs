//! Explains an illegal instruction before it happens.

use std::arch::x86_64::__cpuid;

/// Extensions by their bits in ECX of CPUID's leaf 1. `is_x86_feature_detected!` assumes all that the build uses.
const EXTENSIONS: [(&str, u32); 5] = [
    ("SSSE3", 9),
    ("SSE4.1", 19),
    ("SSE4.2", 20),
    ("POPCNT", 23),
    ("PCLMULQDQ", 1),
];

/// Names the extensions that this CPU lacks. It only warns, because some commands work without them.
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

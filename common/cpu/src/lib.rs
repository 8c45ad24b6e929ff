//! Runs a hot loop with the instructions that the processor has.
//!
//! The programs are built for the oldest processors of their architecture. On x86-64, [`with_best_instructions`] compiles its loop
//! a second time with AVX2, BMI and LZCNT, and chooses at run time. The m510 has these. Nothing uses AVX-512, which it lacks.
//!
//! This crate is internal to batchkv, and its interface may change in any version.

/// Evaluates an expression as the body of a closure. Only code that is inlined into it gets the newer instructions.
///
/// It is a macro so that profiles show each loop under the name of its caller.
#[cfg(target_arch = "x86_64")]
#[macro_export]
macro_rules! with_best_instructions {
    ($work:expr) => {{
        #[target_feature(enable = "avx2,bmi1,bmi2,lzcnt")]
        fn avx2<T>(work: impl FnOnce() -> T) -> T {
            work()
        }

        #[inline(never)]
        fn baseline<T>(work: impl FnOnce() -> T) -> T {
            work()
        }

        #[inline(always)]
        #[allow(unsafe_code)]
        fn choose<T>(work: impl FnOnce() -> T) -> T {
            if $crate::has_avx2_and_bmi() {
                // SAFETY: the processor has every feature that the function enables.
                unsafe { avx2(work) }
            } else {
                baseline(work)
            }
        }

        choose(
            #[inline(always)]
            || $work,
        )
    }};
}

/// Evaluates an expression as the body of a closure. This architecture has one set of instructions.
#[cfg(not(target_arch = "x86_64"))]
#[macro_export]
macro_rules! with_best_instructions {
    ($work:expr) => {
        (|| $work)()
    };
}

/// Whether the processor has all features that [`with_best_instructions`] uses.
#[cfg(target_arch = "x86_64")]
#[inline]
pub fn has_avx2_and_bmi() -> bool {
    is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("bmi1")
        && is_x86_feature_detected!("bmi2")
        && is_x86_feature_detected!("lzcnt")
}

/* Compiles the scheduler's vectorized loops ("kernels") once for each instruction set: portable, and AVX2 or NEON. Each section defines
 * the same macros, and then includes the loops from kernels_body.h. choose_kernels() picks one build at run time.
 *
 * Only resources.pyx includes this, since the headers of intrinsics are slow to parse. */
#ifndef KUBESIM_INSTRUCTION_SETS_H
#define KUBESIM_INSTRUCTION_SETS_H

#include "amounts.h"
#include "row_sets.h"

/* The kernels are written in terms of the macros below, and of the vector types of kernels_body.h. A macro works on doubles, unless its
 * name begins with another type. A *lane* is one element of a vector: a double in a `vec`, a float in an `fvec`, an int32 in an `ivec`.
 *   LANES            the number of doubles in a vector
 *   TARGET           the attribute that lets a function use the instruction set
 *   NAME(name)       appends the instruction set to a name
 *   LABEL            the name of the instruction set, as a string
 *   WHERE(m, a)      a in the lanes where m is set, and 0 in the others; m is a `mask`, the result of a comparison (kernels_body.h)
 *   SPLAT(x)         a vector with x in every lane
 *   SELECT(m, a, b)  a in the lanes where m is set, and b in the others
 *   COMPRESS(a, l)   the lanes of a whose bits are set in l, moved to the front
 *   LOWER, HIGHER    the minimum and maximum of each lane. Where a is NaN they give b, which is never NaN
 *   TO_DOUBLES(i)    converts LANES int32s to doubles
 *   INT_MAGNITUDE(a) the absolute value of each lane
 *   INT_LOOK_UP(t, i) the entries of the table t at the indexes i
 *   INT_HIGHEST(a)   the highest of the lanes
 *   SIGNS(m)         one bit for each lane of a comparison's result; for INT_SIGNS, of any vector, set where the lane is negative
 *
 * The portable build has two lanes, in the vector extension of GCC and clang: SSE2 on x86-64, or scalar code. */
#define NEAREST(a) (((a) + 0x1.8p52) - 0x1.8p52) /* rounds to an integer, since the sum has no bits for a fraction; needs |a| < 2^51 */
#define INT_SELECT(m, a, b) (((m) & (ivec)(a)) | (~(m) & (ivec)(b)))
#define COMPRESS_TWO(a, l) ((vec){(a)[!((l) & 1)], (a)[1]})
#define LOOK_UP_FOUR(t, i) ((ivec){(t)[(i)[0]], (t)[(i)[1]], (t)[(i)[2]], (t)[(i)[3]]})
#define SIGNS_OF_LANES(m, count) ({ \
    const __typeof__(m) lanes = (m); \
    uint64_t signs = 0; \
    for (int lane = 0; lane < (count); lane++) signs |= (uint64_t)(lanes[lane] < 0) << lane; \
    signs; \
})

#define NAME(name) name##_portable
#define LABEL "portable"
#define LANES 2
#define TARGET
#define SPLAT(x) ((vec){(x), (x)})
#define SELECT(m, a, b) ((vec)(((mask)(m) & (mask)(a)) | (~(mask)(m) & (mask)(b))))
#define COMPRESS(a, l) COMPRESS_TWO(a, l)
#define LOWER(a, b) SELECT((a) < (b), a, b)
#define HIGHER(a, b) SELECT((a) > (b), a, b)
#define FLOOR(a) (NEAREST(a) - WHERE(NEAREST(a) > (a), SPLAT(1.0)))
#define SQRT(a) ((vec){sqrt((a)[0]), sqrt((a)[1])})
#define FLOAT_HIGHER(a, b) ((fvec)INT_SELECT((a) > (b), a, b))
#define INT_LOWER(a, b) INT_SELECT((a) < (b), a, b)
#define INT_HIGHER(a, b) INT_SELECT((a) > (b), a, b)
#define INT_MAGNITUDE(a) INT_HIGHER(a, -(a))
#define INT_LOOK_UP(t, i) LOOK_UP_FOUR(t, i)
#define INT_HIGHEST(a) ({ int32_t most = (a)[0]; for (int lane = 1; lane < 4; lane++) most = (a)[lane] > most ? (a)[lane] : most; most; })
#define TO_DOUBLES(i) __builtin_convertvector(i, vec)
#define SIGNS(m) SIGNS_OF_LANES(m, 2)
#define INT_SIGNS(m) SIGNS_OF_LANES(m, 4)
#define BYTE_SIGNS(m) SIGNS_OF_LANES(m, 16)
#include "kernels_body.h"

#if defined(__x86_64__)
#include <immintrin.h>
static inline __attribute__((target("avx2"))) int32_t highest_lane_avx2(__m256i lanes) {
    __m128i high = _mm_max_epi32(_mm256_castsi256_si128(lanes), _mm256_extracti128_si256(lanes, 1));
    high = _mm_max_epi32(high, _mm_srli_si128(high, 8));
    return _mm_cvtsi128_si32(_mm_max_epi32(high, _mm_srli_si128(high, 4)));
}

/* For each set of four lanes, where the items of the compressed vector come from. AVX2 moves a double as its two halves. */
#define HALVES(lane) 2 * (lane), 2 * (lane) + 1
#define ORDER(a, b, c, d) {HALVES(a), HALVES(b), HALVES(c), HALVES(d)}
static const int32_t compress_orders_avx2[16][8] = {
    ORDER(0, 0, 0, 0), ORDER(0, 0, 0, 0), ORDER(1, 0, 0, 0), ORDER(0, 1, 0, 0),
    ORDER(2, 0, 0, 0), ORDER(0, 2, 0, 0), ORDER(1, 2, 0, 0), ORDER(0, 1, 2, 0),
    ORDER(3, 0, 0, 0), ORDER(0, 3, 0, 0), ORDER(1, 3, 0, 0), ORDER(0, 1, 3, 0),
    ORDER(2, 3, 0, 0), ORDER(0, 2, 3, 0), ORDER(1, 2, 3, 0), ORDER(0, 1, 2, 3),
};

#define NAME(name) name##_avx2
#define LABEL "avx2"
#define LANES 4
#define TARGET __attribute__((target("avx2,popcnt")))
#define SPLAT(x) _mm256_set1_pd(x)
#define SELECT(m, a, b) _mm256_blendv_pd(b, a, (vec)(m))
#define COMPRESS(a, l) ((vec)_mm256_permutevar8x32_ps((__m256)(a), _mm256_loadu_si256((const __m256i *)compress_orders_avx2[l])))
#define LOWER(a, b) _mm256_min_pd(a, b)
#define HIGHER(a, b) _mm256_max_pd(a, b)
#define FLOOR(a) _mm256_floor_pd(a)
#define SQRT(a) _mm256_sqrt_pd(a)
#define FLOAT_HIGHER(a, b) _mm256_max_ps(a, b)
#define INT_LOWER(a, b) ((ivec)_mm256_min_epi32((__m256i)(a), (__m256i)(b)))
#define INT_HIGHER(a, b) ((ivec)_mm256_max_epi32((__m256i)(a), (__m256i)(b)))
#define INT_MAGNITUDE(a) ((ivec)_mm256_abs_epi32((__m256i)(a)))
#define INT_LOOK_UP(t, i) ((ivec)_mm256_i32gather_epi32(t, (__m256i)(i), sizeof(int32_t)))
#define INT_HIGHEST(a) highest_lane_avx2((__m256i)(a))
#define TO_DOUBLES(i) _mm256_cvtepi32_pd((__m128i)(i))
#define SIGNS(m) ((uint64_t)(uint32_t)_mm256_movemask_pd((vec)(m)))
#define INT_SIGNS(m) ((uint64_t)(uint32_t)_mm256_movemask_ps((fvec)(m)))
#define BYTE_SIGNS(m) ((uint64_t)(uint32_t)_mm256_movemask_epi8((__m256i)(m)))
#include "kernels_body.h"

#elif defined(__aarch64__)
#include <arm_neon.h>
/* NEON has no instruction that collects the signs. Each set lane keeps its own bit, and the lanes are summed. */
#define HALF_SIGNS(half) ((uint64_t)vaddv_u8((half) & (uint8x8_t){1, 2, 4, 8, 16, 32, 64, 128}))

#define NAME(name) name##_neon
#define LABEL "neon"
#define LANES 2
#define TARGET
#define SPLAT(x) ((vec)vdupq_n_f64(x))
#define SELECT(m, a, b) ((vec)vbslq_f64((uint64x2_t)(m), a, b))
#define COMPRESS(a, l) COMPRESS_TWO(a, l)
#define LOWER(a, b) ((vec)vminnmq_f64(a, b)) /* the "nm" forms ignore a NaN; vminq and vmaxq would return it */
#define HIGHER(a, b) ((vec)vmaxnmq_f64(a, b))
#define FLOOR(a) ((vec)vrndmq_f64(a))
#define SQRT(a) ((vec)vsqrtq_f64(a))
#define FLOAT_HIGHER(a, b) ((fvec)vmaxnmq_f32(a, b))
#define INT_LOWER(a, b) ((ivec)vminq_s32(a, b))
#define INT_HIGHER(a, b) ((ivec)vmaxq_s32(a, b))
#define INT_MAGNITUDE(a) ((ivec)vabsq_s32(a))
#define INT_LOOK_UP(t, i) LOOK_UP_FOUR(t, i)
#define INT_HIGHEST(a) vmaxvq_s32(a)
#define TO_DOUBLES(i) ((vec)vcvtq_f64_s64(vmovl_s32(i)))
#define SIGNS(m) vaddvq_u64((uint64x2_t)(m) & (uint64x2_t){1, 2})
#define INT_SIGNS(m) ((uint64_t)vaddvq_u32(vcltzq_s32(m) & (uint32x4_t){1, 2, 4, 8}))
#define BYTE_SIGNS(m) (HALF_SIGNS(vget_low_u8((uint8x16_t)(m))) | HALF_SIGNS(vget_high_u8((uint8x16_t)(m))) << 8)
#include "kernels_body.h"
#endif

/* The widest kernels that this processor runs, or the portable ones. */
static inline const Kernels *choose_kernels(int is_portable) {
#if defined(__x86_64__)
    if (!is_portable && __builtin_cpu_supports("avx2")) return &kernels_avx2;
#elif defined(__aarch64__)
    if (!is_portable) return &kernels_neon;
#endif
    (void)is_portable;
    return &kernels_portable;
}

#endif

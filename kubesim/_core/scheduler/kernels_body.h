/* The kernels of one instruction set. instruction_sets.h defines that set's macros, and includes this file; NAME() appends its suffix.
 * The *kernels* are the vectorized loops with which the scheduler filters and scores all *rows* (nodes) for one Pod.
 *
 * A `vec` has the doubles of LANES rows. An `fvec` has the floats, and an `ivec` the int32s, of twice as many. Vector code cannot branch
 * per row, so a comparison yields all bits set in the lanes where it is true, and WHERE or SELECT picks the values. */

#define vec NAME(vec)
#define mask NAME(mask)
#define fvec NAME(fvec)
#define ivec NAME(ivec)
#define half_ivec NAME(half_ivec)
#define bytes NAME(bytes)

typedef double vec __attribute__((vector_size(8 * LANES), aligned(8)));
typedef int64_t mask __attribute__((vector_size(8 * LANES), aligned(8)));
typedef float fvec __attribute__((vector_size(8 * LANES), aligned(4)));
typedef int32_t ivec __attribute__((vector_size(8 * LANES), aligned(4)));
typedef int32_t half_ivec __attribute__((vector_size(4 * LANES), aligned(4))); /* the int32s of a `vec`'s rows */
typedef int8_t bytes __attribute__((vector_size(8 * LANES), aligned(1)));

#define KERNEL static TARGET
#define INLINE static inline __attribute__((always_inline)) TARGET
#define SEPARATE static __attribute__((noinline)) TARGET /* for what would crowd the registers of its callers' loops */
#define UNROLLED _Pragma("GCC unroll 8") /* for a loop whose body costs little more than its counting */
#define INT_LANES (2 * LANES)
#define AT(array, row) (*(vec *)((array) + (row))) /* the vector that begins at a row */
#define FLOATS_AT(array, row) (*(fvec *)((array) + (row)))
#define INTS_AT(array, row) (*(ivec *)((array) + (row)))
#define HALF_INTS_AT(array, row) (*(half_ivec *)((array) + (row)))
#define INT_SPLAT(x) ((ivec){0} + (int32_t)(x))
#define WHERE(m, a) ((vec)((mask)(m) & (mask)(a))) /* a where m holds, else 0 */

#include "kernels_exact.h"     /* the resource filter and scores in float64 */
#include "kernels_estimated.h" /* the same in float32 */
#include "kernels_sets.h"      /* sets of rows */
#include "kernels_totals.h"    /* the totals of a range of rows */
#include "kernels_scores.h"    /* the other plugins' scores */
#include "kernels_choice.h"    /* the best rows */
#include "kernels_packed.h"    /* the inputs and results of a user's score function */

static const Kernels NAME(kernels) = {
    LABEL,
    NAME(base), NAME(totals),
    NAME(pack), NAME(keep_at_least), NAME(split), NAME(count_rows), NAME(nth_row),
    NAME(assign), NAME(add), NAME(extremes), NAME(add_scaled),
    NAME(best_rows), NAME(best_scored_rows),
    NAME(gather), NAME(highest_packed), NAME(rows_at_least_packed), NAME(highest_in_block),
};

/* The next instruction set redefines these, and the names of the types must not reach the code that includes this file. */
#undef vec
#undef mask
#undef fvec
#undef ivec
#undef half_ivec
#undef bytes
#undef NAME
#undef LABEL
#undef LANES
#undef TARGET
#undef SPLAT
#undef SELECT
#undef COMPRESS
#undef LOWER
#undef HIGHER
#undef FLOOR
#undef SQRT
#undef FLOAT_HIGHER
#undef INT_LOWER
#undef INT_HIGHER
#undef INT_MAGNITUDE
#undef INT_LOOK_UP
#undef INT_HIGHEST
#undef TO_DOUBLES
#undef SIGNS
#undef INT_SIGNS
#undef BYTE_SIGNS

/* The vectorized loops that filter and score all nodes for one Pod. instruction_sets.h defines the macros, and includes this file
 * once per instruction set; NAME() appends that set's suffix. Each array has one row per node, and a `vec` holds LANES rows. A row's "total"
 * is the sum of its weighted scores, or -INFINITY if it is infeasible. Formulas: kubernetes/pkg/scheduler/framework/plugins.
 *
 * resources() writes the first totals, and the functions after it apply further filters and scores. Vector code cannot branch per row, so
 * a comparison yields a `mask`, which has all bits set in the lanes where it is true, and WHERE or SELECT picks the values.
 *
 * From kernels.h and instruction_sets.h:
 *   Query            one Pod's input. Its lists `fit`, `allocation` and `balance` are the resources that the NodeResourcesFit filter, the
 *                    NodeResourcesFit score and the NodeResourcesBalancedAllocation score read. `base` is the output of base() below.
 *                    `is_pair` is true if each score reads exactly two resources that every node has, and the strategy is
 *                    LeastAllocated or MostAllocated.
 *                    `shape` is the RequestedToCapacityRatio table, which gives the score for each utilization from 0 to 100.
 *   Scale            the coefficients of one plugin's score normalization; add_scaled() below has the formula
 *   Term             one resource: the arrays `used` and `allocatable`, the Pod's `request`, and a `weight`
 *   SPLAT(x)         a vector with x in every lane
 *   SELECT(m, a, b)  a in the lanes where the mask m is set, and b in the others
 *   LOWER, HIGHER    the minimum and the maximum of each lane
 *   WIDEN(bytes)     loads one byte per lane */

#define vec NAME(vec)
#define mask NAME(mask)
#define INLINE static inline __attribute__((always_inline)) TARGET
#define AT(array, row) (*(vec *)((array) + (row))) /* the LANES values from this row on */
#define WHERE(m, a) ((vec)((mask)(m) & (mask)(a))) /* a where m holds, else 0 */
#define MAGNITUDE(a) ((vec)((mask)(a) & INT64_MAX)) /* the absolute value: clears the sign bit */
#define INFEASIBLE SPLAT(-INFINITY)
#define UNROLLED _Pragma("GCC unroll 8") /* for a loop whose body costs little more than its counting */

typedef double vec __attribute__((vector_size(8 * LANES), aligned(8)));
typedef int64_t mask __attribute__((vector_size(8 * LANES), aligned(8)));

/* The rows that have too little of a resource, or have reached their limit of Pods. */
INLINE mask NAME(does_not_fit)(const Query *query, int fit_count, ptrdiff_t row) {
    mask does_not_fit = (mask)(AT(query->base, row) == SPLAT(INFINITY)); /* base() marks the rows that take no further Pod */
    for (int index = 0; index < fit_count; index++) {
        const Term *term = &query->fit[index];
        does_not_fit |= (mask)(AT(term->used, row) + term->request > AT(term->allocatable, row));
    }
    return does_not_fit;
}

/* min(1, requested / allocatable) */
INLINE vec NAME(fraction)(const Term *term, double request, ptrdiff_t row) {
    vec fraction = (AT(term->used, row) + request) / AT(term->allocatable, row);
    return LOWER(fraction, SPLAT(1.0));
}

/* The NodeResourcesFit score: the weighted mean of one score for each resource that the node has.
 *   LeastAllocated: (allocatable - requested) * 100 / allocatable
 *   MostAllocated: requested * 100 / allocatable
 *   RequestedToCapacityRatio: `shape` at the MostAllocated score; zeros are left out and the mean is rounded.
 * The floor of a float64 quotient of integers below 2^53 is their integer quotient. */
INLINE vec NAME(allocation_at)(const Query *query, ptrdiff_t row) {
    vec sum = SPLAT(0.0), weights = SPLAT(0.0);
    for (int index = 0; index < query->allocation_count; index++) {
        const Term *term = &query->allocation[index];
        vec allocatable = AT(term->allocatable, row);
        vec requested = LOWER(AT(term->used, row) + term->request, allocatable);
        vec share = (query->strategy == LEAST_ALLOCATED ? allocatable - requested : requested) * 100.0 / allocatable;
        mask is_scored = (mask)(allocatable > SPLAT(0.0));
        vec score = WHERE(is_scored, FLOOR(share));
        if (query->strategy == CAPACITY_RATIO) {
            for (int lane = 0; lane < LANES; lane++) score[lane] = query->shape[(int)score[lane]];
            is_scored &= (mask)(score > SPLAT(0.0));
        }
        sum += WHERE(is_scored, score * term->weight);
        weights += WHERE(is_scored, SPLAT(term->weight));
    }
    if (query->strategy == CAPACITY_RATIO) sum += weights * 0.5; /* makes the floor below round to the nearest integer */
    vec mean = sum / HIGHER(weights, SPLAT(1.0));
    return FLOOR(mean);
}

/* The balance score, trunc((1 - deviation) * 100). The deviation of two fractions is half their distance, and that of more fractions is
 * their standard deviation. */
INLINE vec NAME(balance_at)(const Query *query, int with_pod, ptrdiff_t row) {
    vec fractions[TERMS_MAX], count = SPLAT(0.0), sum = SPLAT(0.0), low = SPLAT(1.0), high = SPLAT(0.0);
    for (int index = 0; index < query->balance_count; index++) {
        const Term *term = &query->balance[index];
        mask is_scored = (mask)(AT(term->allocatable, row) > SPLAT(0.0));
        vec fraction = NAME(fraction)(term, with_pod ? term->request : 0.0, row); /* 1 where nothing is allocatable */
        low = LOWER(low, fraction);
        fractions[index] = fraction = WHERE(is_scored, fraction);
        high = HIGHER(high, fraction);
        sum += fraction;
        count += WHERE(is_scored, SPLAT(1.0));
    }
    vec deviation = HIGHER((high - low) * 0.5, SPLAT(0.0));
    if (query->balance_count > 2) { /* use the standard deviation on the rows that have more than two of the resources */
        vec mean = sum / count, squares = SPLAT(0.0);
        for (int index = 0; index < query->balance_count; index++) {
            vec distance = fractions[index] - mean;
            squares += WHERE(AT(query->balance[index].allocatable, row) > SPLAT(0.0), distance * distance);
        }
        vec variance = squares / count;
        deviation = SELECT(count > SPLAT(2.0), SQRT(variance), deviation);
    }
    vec balance = (1.0 - deviation) * 100.0;
    return FLOOR(balance);
}

/* The weighted NodeResourcesBalancedAllocation score, 50 + (50 + after - before) / 2, without its constant part of 75.
 * `after` is the balance score with the Pod, and `before`, the one without it, is in query->base.
 * Unless query->scores_change is set, the score is `after` alone. */
INLINE vec NAME(balance_gain)(const Query *query, vec after, ptrdiff_t row) {
    vec gain = (after - AT(query->base, row)) * (query->scores_change ? 0.5 : 1.0);
    return FLOOR(gain) * query->balance_weight;
}

/* The general case of the resource filter and scores: any number of resources, and any strategy. */
static TARGET void NAME(any_resources)(const Query *query, double *restrict out, ptrdiff_t start, ptrdiff_t end) {
    for (ptrdiff_t row = start; row < end; row += LANES) {
        vec total = NAME(allocation_at)(query, row) * query->allocation_weight;
        if (query->balance_count) total += NAME(balance_gain)(query, NAME(balance_at)(query, 1 /* with the Pod */, row), row);
        AT(out, row) = SELECT(NAME(does_not_fit)(query, query->fit_count, row), INFEASIBLE, total);
    }
}

/* The case of two resources that every node has. It needs two divisions instead of five if both scores read the same *amounts*,
 * that is, the same `used` arrays and the same requests.
 *
 * Each resource's score is computed as floor(fraction * slope + offset), which must equal upstream's integer division. The rounding error
 * of 100 * fraction is below 2^-45. An exact value that is not an integer is at least 1 / allocatable > 2^-43 away from the next integer.
 * The 2^-44 in `offset` therefore corrects the rounding error without changing any other result. */
INLINE void NAME(two_resources)(const Query *query, double *restrict out, ptrdiff_t start, ptrdiff_t end) {
    const int same_amounts = scores_share_amounts(query);
    const Term first = query->balance[0], second = query->balance[1];
    const Term *scored = query->allocation; /* the two resources of the NodeResourcesFit score */
    const int is_least = query->strategy == LEAST_ALLOCATED;
    /* LeastAllocated is 100 - 100 * fraction, and MostAllocated is 100 * fraction. */
    const double slope = is_least ? -100.0 : 100.0;
    const double offset = (is_least ? 100.0 : 0.0) + 0x1p-44;
    const double weights = scored[0].weight + scored[1].weight;
    const double share0 = scored[0].weight / weights, share1 = scored[1].weight / weights;
    const double margin = 0.5 / weights; /* absorbs the rounding error of the shares */
    for (ptrdiff_t row = start; row < end; row += LANES) {
        vec fraction0 = NAME(fraction)(&first, first.request, row), fraction1 = NAME(fraction)(&second, second.request, row);
        vec after = (1.0 - MAGNITUDE(fraction0 - fraction1) * 0.5) * 100.0; /* the balance score with the Pod */
        if (!same_amounts) {
            fraction0 = NAME(fraction)(&scored[0], scored[0].request, row);
            fraction1 = NAME(fraction)(&scored[1], scored[1].request, row);
        }
        vec score0 = fraction0 * slope + offset;
        vec score1 = fraction1 * slope + offset;
        vec mean = FLOOR(score0) * share0 + (FLOOR(score1) * share1 + margin);
        vec total = FLOOR(mean) * query->allocation_weight + NAME(balance_gain)(query, FLOOR(after), row);
        AT(out, row) = SELECT(NAME(does_not_fit)(query, query->fit_count, row), INFEASIBLE, total);
    }
}

/* The common case: the filter and both scores read the same two amounts, and the resources have equal weights.
 * A fraction exceeds 1 exactly where the Pod does not fit, and an infinite base makes the total -INFINITY without a separate check. */
INLINE void NAME(common_case_resources)(const Query *query, double *restrict out, ptrdiff_t start, ptrdiff_t end) {
    const Term first = query->balance[0], second = query->balance[1];
    const int is_least = query->strategy == LEAST_ALLOCATED;
    /* LeastAllocated is 100 - 100 * fraction, and MostAllocated is 100 * fraction. */
    const double slope = is_least ? -100.0 : 100.0;
    const double offset = (is_least ? 100.0 : 0.0) + 0x1p-44;
    for (ptrdiff_t row = start; row < end; row += LANES) {
        vec fraction0 = (AT(first.used, row) + first.request) / AT(first.allocatable, row);
        vec fraction1 = (AT(second.used, row) + second.request) / AT(second.allocatable, row);
        vec after = (1.0 - MAGNITUDE(fraction0 - fraction1) * 0.5) * 100.0; /* the balance score with the Pod */
        mask does_not_fit = (mask)(HIGHER(fraction0, fraction1) > SPLAT(1.0));
        vec score0 = fraction0 * slope + offset;
        vec score1 = fraction1 * slope + offset;
        vec mean = (FLOOR(score0) + FLOOR(score1)) * 0.5;
        vec total = FLOOR(mean) * query->allocation_weight + NAME(balance_gain)(query, FLOOR(after), row);
        AT(out, row) = SELECT(does_not_fit, INFEASIBLE, total);
    }
}

/* Write the totals of the resource filter and both resource scores, using the fastest variant that applies. */
static TARGET void NAME(resources)(const Query *restrict query, double *restrict out, ptrdiff_t start, ptrdiff_t end) {
    if (!query->is_pair) NAME(any_resources)(query, out, start, end);
    else if (is_common_case(query)) NAME(common_case_resources)(query, out, start, end);
    else NAME(two_resources)(query, out, start, end);
}

/* Write the part that does not depend on the Pod's requests: the balance score without the Pod, or INFINITY if no Pod fits. */
static TARGET void NAME(base)(const Query *query, double *out, ptrdiff_t start, ptrdiff_t end) {
    for (ptrdiff_t row = start; row < end; row += LANES) {
        mask is_full = (mask)(AT(query->slots, row) < SPLAT(query->slots_min)); /* `slots` is how many more Pods fit */
        /* INFEASIBLE is -INFINITY, so subtracting it gives a full row +INFINITY. */
        vec before = SPLAT(0.0);
        if (query->scores_change) before = NAME(balance_at)(query, 0 /* without the Pod */, row);
        AT(out, row) = before - WHERE(is_full, INFEASIBLE);
    }
}

/* Mark the rows with a non-zero `is_rejected` as infeasible. */
static TARGET void NAME(reject)(double *totals, const uint8_t *is_rejected, ptrdiff_t size) {
    UNROLLED for (ptrdiff_t row = 0; row < size; row += LANES) AT(totals, row) += WHERE(WIDEN(is_rejected + row) > 0, INFEASIBLE);
}

/* Mark the rows whose value is outside [low, high] as infeasible. */
static TARGET void NAME(keep_between)(double *totals, const double *values, double low, double high, ptrdiff_t size) {
    UNROLLED for (ptrdiff_t row = 0; row < size; row += LANES)
        AT(totals, row) += WHERE((mask)(AT(values, row) < SPLAT(low)) | (mask)(AT(values, row) > SPLAT(high)), INFEASIBLE);
}

/* sums += (values * slope + offset) * factors; factors may be NULL. */
static TARGET void NAME(add)(double *sums, const double *values, double slope, double offset, const double *factors, ptrdiff_t size) {
    UNROLLED for (ptrdiff_t row = 0; row < size; row += LANES) {
        vec term = AT(values, row) * slope + offset;
        AT(sums, row) += factors ? term * AT(factors, row) : term;
    }
}

/* Normalize the raw scores, and add them to the totals of the rows where `scored` is finite. The normalized score is
 *   weight * floor(outer * ((offset + slope * round(clamp(raw, low, high))) / divisor)).
 * `scored` has one value per row, which is INFEASIBLE for the rows to leave out.
 * Rounding uses floor(x + 0.5), which equals Go's math.Round if x is an integer or at least 0.5. */
static TARGET void NAME(add_scaled)(double *totals, const double *raw, const double *scored, const Scale *given, ptrdiff_t size) {
    const Scale scale = *given;
    UNROLLED for (ptrdiff_t row = 0; row < size; row += LANES) {
        vec value = HIGHER(AT(raw, row), SPLAT(scale.low));
        value = LOWER(value, SPLAT(scale.high)) + 0.5;
        value = scale.outer * ((scale.offset + scale.slope * FLOOR(value)) / scale.divisor);
        AT(totals, row) += WHERE(AT(scored, row) > INFEASIBLE, FLOOR(value) * scale.weight);
    }
}

/* The lowest and highest rounded raw score of the rows where `scored` is finite; low > high when there is none. */
static TARGET void NAME(extremes)(const double *raw, const double *scored, Scale *scale, ptrdiff_t size) {
    vec low = SPLAT(INFINITY), high = INFEASIBLE;
    UNROLLED for (ptrdiff_t row = 0; row < size; row += LANES) {
        vec value = (vec)((mask)AT(raw, row) | (mask)(AT(scored, row) == INFEASIBLE)); /* other rows get all bits set: NaN, ignored */
        low = LOWER(value, low);
        high = HIGHER(value, high);
    }
    for (int lane = 1; lane < LANES; lane++) {
        if (low[lane] < low[0]) low[0] = low[lane];
        if (high[lane] > high[0]) high[0] = high[lane];
    }
    scale->low = floor(low[0] + 0.5);
    scale->high = floor(high[0] + 0.5);
}

/* Write the highest total of each block of BLOCK_ROWS rows. */
static TARGET void NAME(block_maxima)(const double *totals, double *maxima, ptrdiff_t size) {
    for (ptrdiff_t start = 0; start < size; start += BLOCK_ROWS) {
        vec high = AT(totals, start);
        for (int row = LANES; row < BLOCK_ROWS; row += LANES) high = HIGHER(high, AT(totals, start + row));
        double maximum = high[0];
        for (int lane = 1; lane < LANES; lane++) maximum = high[lane] > maximum ? high[lane] : maximum;
        *maxima++ = maximum;
    }
}

/* Count the rows whose total equals `value`. A true comparison is -1 in its lane, so it is subtracted. */
static TARGET ptrdiff_t NAME(count_equal)(const double *totals, double value, ptrdiff_t size) {
    mask counts = {0};
    UNROLLED for (ptrdiff_t row = 0; row < size; row += LANES) counts -= (mask)(AT(totals, row) == SPLAT(value));
    ptrdiff_t count = 0;
    for (int lane = 0; lane < LANES; lane++) count += counts[lane];
    return count;
}

#include "kernels_search.h"

static const Kernels NAME(kernels) = {
    LABEL, NAME(resources), NAME(search), NAME(base), NAME(reject), NAME(keep_between),
    NAME(add), NAME(add_scaled), NAME(extremes), NAME(block_maxima), NAME(count_equal),
};

#undef vec
#undef mask
#undef INLINE
#undef AT
#undef WHERE
#undef MAGNITUDE
#undef INFEASIBLE
#undef UNROLLED
#undef NAME
#undef LABEL
#undef LANES
#undef TARGET
#undef SPLAT
#undef WIDEN
#undef SELECT
#undef ANY
#undef NARROW
#undef FHIGHER
#undef SQRT
#undef LOWER
#undef HIGHER
#undef NEAREST
#undef FLOOR

/* The input of the *kernels*, the vector loops that filter and score all nodes: each resource's amounts, and a Pod's Query (kernels.h).
 *
 * A *row* is the index of a node, and a *term* is one resource as the filter or a score reads it. A *share* is a part of a node's
 * allocatable amount, where WHOLE_NODE is all of it. With 1 of 4 GPUs in use, `unit` is WHOLE_NODE / 4, and `free` is 3 * unit + BIAS.
 * The kernels estimate the scores from these float32 shares, and use the float64 amounts where rounding leaves an estimate *in doubt*.
 * One percent is 1 << PERCENT_BITS. BIAS is a tiny share that keeps an estimate above the exact value despite rounding errors.
 *
 * A query has three lists of terms: `fit` for the filter of NodeResourcesFit, `allocation` for its score, and `balance` for
 * NodeResourcesBalancedAllocation. Only `allocation` reads the *nominal* usage, which is upstream's NonZeroRequested.
 * A *pair* is a list of exactly two terms, usually cpu and memory. The kernels have faster loops for a query in which `allocation` and
 * `balance` are both pairs; see `is_pair` in choose_method().
 *
 * A caller writes each changed row with set_amounts(). For each Pod it then fills the query with set_term(), and calls choose_method().
 */
#ifndef KUBESIM_AMOUNTS_H
#define KUBESIM_AMOUNTS_H

#include "kernels.h"

/* The amounts below which float64 gives upstream's int64 results: in sums, in products with 100, and in exact_pair() of
 * kernels_exact.h. */
#define FIT_MAX ((int64_t)1 << 52)
#define SCORED_MAX ((int64_t)1 << 46)
#define PAIR_MAX ((int64_t)1 << 43)

enum { PERCENT_BITS = 16, WHOLE_NODE = SCORE_MAX << PERCENT_BITS, BIAS = 4 }; /* the shares of kernels_estimated.h */

enum {
    PLUGIN_WEIGHTS_MAX = 1 << 24, /* with this sum of the two plugins' weights, a total still fits in an int32 */
    STEPS_MAX = (1 << PERCENT_BITS) / (2 * BIAS), /* 8,192; see is_coarse() */
};

typedef struct {
    double *used; /* the sum of the requests of each row's Pods */
    float *free;  /* each row's free share plus BIAS; -1 if its node lacks the resource */
} Usage;

/* One resource on all rows. */
typedef struct {
    double *allocatable; /* each row's allocatable amount */
    float *unit;         /* each row's share for an amount of 1; 0 if its node lacks the resource */
    Usage real;          /* with the requests as the Pods state them */
    Usage nominal;       /* with upstream's defaults for containers that request none; NULL except for cpu and memory */
    int64_t largest;     /* the largest amount ever stored; INT64_MAX once one was negative */
    int64_t grain;       /* the greatest common divisor of all amounts ever stored, as long as the resource is coarse */
    int64_t node_grain;  /* the same for the allocatable amounts alone */
    int is_fine;         /* the resource is not coarse, which is final; see is_coarse() */
    int is_on_all_nodes; /* every node so far has had this resource */
    int nominal_differs; /* `nominal` has differed from `real` on some row */
} Amounts;

/* The memory for `capacity` rows: a double and a float for the allocatable amount, and the same for each Usage. */
static inline size_t amounts_bytes(ptrdiff_t capacity, int has_nominal) {
    return (2 + has_nominal) * capacity * (sizeof(double) + sizeof(float));
}

/* Lay the arrays out in `amounts_bytes` zeroed bytes. */
static inline void init_amounts(Amounts *amounts, void *memory, ptrdiff_t capacity, int has_nominal) {
    double *doubles = memory;
    float *floats = (float *)(doubles + (2 + has_nominal) * capacity);
    *amounts = (Amounts){.allocatable = doubles, .unit = floats, .real = {doubles + capacity, floats + capacity}, .is_on_all_nodes = 1};
    if (has_nominal) amounts->nominal = (Usage){doubles + 2 * capacity, floats + 2 * capacity};
}

static inline int64_t greatest_common_divisor(int64_t one, int64_t other) {
    /* Usually `other` is the grain, and divides `one`. On older processors, a division of doubles shows that much faster. */
    if (other > 0 && one < FIT_MAX && (int64_t)((double)one / other) * other == one) return other;
    while (other) {
        const int64_t remainder = one % other;
        one = other;
        other = remainder;
    }
    return one;
}

/* Whether multiples of `grain` divide a percent of each node into at most STEPS_MAX steps. kernels_estimated.h says why such a resource
 * is never in doubt. A percentage is 100 * amount / allocatable, so its steps are gcd(100 * grain, allocatable) / allocatable.
 * For example, single millicores on nodes of whole cores have a gcd of 100 or more, and are coarse on nodes of up to 819 cores. */
static inline int is_coarse(const Amounts *amounts, int64_t grain) {
    const int64_t divisor_min = amounts->largest / STEPS_MAX + 1;
    if (grain >= divisor_min || !grain) return 1; /* which also keeps the product below from overflowing */
    return grain * greatest_common_divisor(amounts->node_grain / grain, SCORE_MAX) >= divisor_min;
}

/* Whether the resource stays coarse with a request that is not stored. */
static inline int is_coarse_with(const Amounts *amounts, int64_t request) {
    if (amounts->is_fine) return 0;
    const int64_t grain = greatest_common_divisor(request, amounts->grain);
    return grain == amounts->grain || is_coarse(amounts, grain);
}

/* Update `largest` and `grain` for an amount that is being stored. */
static inline void note_amount(Amounts *amounts, int64_t amount) {
    const int is_largest = (uint64_t)amount > (uint64_t)amounts->largest; /* as a negative amount always is */
    if (is_largest) amounts->largest = amount < 0 ? INT64_MAX : amount;
    if (amounts->is_fine) return;
    const int64_t grain = greatest_common_divisor(amount, amounts->grain);
    if (grain == amounts->grain && !is_largest) return;
    amounts->grain = grain;
    amounts->is_fine = amount < 0 || !is_coarse(amounts, grain);
}

static inline void note_allocatable(Amounts *amounts, int64_t allocatable) {
    note_amount(amounts, allocatable);
    if (amounts->is_fine) return;
    const int64_t node_grain = greatest_common_divisor(allocatable, amounts->node_grain);
    if (node_grain == amounts->node_grain) return;
    amounts->node_grain = node_grain;
    amounts->is_fine = !is_coarse(amounts, amounts->grain);
}

static inline void set_usage(const Amounts *amounts, Usage usage, ptrdiff_t row, double used) {
    usage.used[row] = used;
    usage.free[row] = amounts->unit[row] ? (amounts->allocatable[row] - used) * amounts->unit[row] + BIAS : -1;
}

/* Write the amounts of a row that has a node. */
static inline void set_amounts(Amounts *amounts, ptrdiff_t row, int64_t allocatable, int64_t used, int64_t nominal) {
    if (allocatable != amounts->allocatable[row]) {
        amounts->allocatable[row] = allocatable;
        amounts->unit[row] = allocatable > 0 ? (double)WHOLE_NODE / allocatable : 0;
        note_allocatable(amounts, allocatable);
    }
    amounts->is_on_all_nodes &= allocatable > 0;
    if (used) note_amount(amounts, used);
    set_usage(amounts, amounts->real, row, used);
    if (!amounts->nominal.used) return;
    set_usage(amounts, amounts->nominal, row, nominal);
    if (nominal != used) {
        amounts->nominal_differs = 1;
        note_amount(amounts, nominal);
    }
}

/* Fill a term with a resource's arrays and the Pod's request. With `is_nominal`, it reads the nominal usage. */
static inline void set_term(Term *term, const Amounts *amounts, int64_t request, int32_t weight, int is_nominal) {
    const Usage *usage = is_nominal && amounts->nominal_differs ? &amounts->nominal : &amounts->real;
    const int is_certain = is_coarse_with(amounts, request);
    term->allocatable = amounts->allocatable;
    term->unit = amounts->unit;
    term->used = usage->used;
    term->free = usage->free;
    term->request = request;
    term->rounded_request = request;
    term->weight = weight;
    /* A score is a share rounded down to a whole percent, and an estimate is too high by less than 2 * BIAS = 8. So if an estimate is
     * 0 to 7 above a whole percent, the exact share may be below that percent. The kernels detect this doubt as
     * `(estimate & margin_mask) == 0`, with the mask 0xFFF8: the 16 bits below a percent, without the lowest three.
     * If the amounts and the request are coarse, the percent is always right, and INT32_MAX turns the check off. */
    term->margin_mask = is_certain ? INT32_MAX : (1 << PERCENT_BITS) - 2 * BIAS;
    term->is_on_all_nodes = amounts->is_on_all_nodes;
    if (request < 0) term->largest = INT64_MAX; /* makes choose_method() refuse the query */
    else term->largest = request > amounts->largest ? request : amounts->largest;
}

static inline int are_below(const Term *terms, int count, int64_t limit) {
    for (int index = 0; index < count; index++)
        if (terms[index].largest >= limit) return 0;
    return 1;
}

static inline int is_pair_on_all_nodes(const Term *terms, int count) {
    return count == 2 && terms[0].is_on_all_nodes && terms[1].is_on_all_nodes;
}

static inline int is_same(const Term *one, const Term *other) { return one->used == other->used && one->request == other->request; }

/* Whether the pairs `allocation` and `balance` read the same usage and requests. A container without a request makes them differ,
 * since only `allocation` counts a default for it. */
static inline int scores_share_amounts(const Query *query) {
    return is_same(query->allocation, query->balance) && is_same(query->allocation + 1, query->balance + 1);
}

/* Reorder `terms` so that they begin with those that match `wanted`, in its order. Return 0 if one is missing. */
static inline int align_terms(Term *terms, int count, const Term *wanted, int wanted_count) {
    for (int position = 0; position < wanted_count; position++) {
        int index = position;
        while (index < count && !is_same(terms + index, wanted + position)) index++;
        if (index == count) return 0;
        if (index == position) continue;
        const Term found = terms[index];
        terms[index] = terms[position];
        terms[position] = found;
    }
    return 1;
}

/* Return the fastest way to compute a query:
 *   ESTIMATE_PAIR    `is_pair` holds, the two terms of `allocation` have equal weights, and `fit` includes those of `balance`
 *   EXACT            the balance score reads anything but two resources that every node has; no estimate covers that
 *   ESTIMATE_TRIPLE  `allocation` has three terms, which include those of `balance`, and `fit` includes all three
 *   ESTIMATE_ANY     otherwise
 * ESTIMATE_PAIR and ESTIMATE_TRIPLE reuse each share for the filter and the scores, so this also puts the lists in one order. */
static inline int fastest_method(Query *query) {
    Term *fit = query->fit;
    Term *allocation = query->allocation;
    Term *balance = query->balance;
    if (query->is_pair && allocation[0].weight == allocation[1].weight && align_terms(fit, query->fit_count, balance, 2)) return ESTIMATE_PAIR;
    if (query->balance_count && !is_pair_on_all_nodes(balance, query->balance_count)) return EXACT;
    if (query->allocation_count != 3 || !align_terms(allocation, 3, balance, query->balance_count)) return ESTIMATE_ANY;
    return align_terms(fit, query->fit_count, allocation, 3) ? ESTIMATE_TRIPLE : ESTIMATE_ANY;
}

/* Set the query's `is_pair` and `method`. Return 0 if the amounts or weights are too large for any method. */
static inline int choose_method(Query *query) {
    const Term *allocation = query->allocation;
    const Term *balance = query->balance;
    const int has_two_fractions = is_pair_on_all_nodes(balance, query->balance_count);
    query->is_pair = has_two_fractions && query->strategy != CAPACITY_RATIO && is_pair_on_all_nodes(allocation, query->allocation_count)
        && are_below(allocation, 2, PAIR_MAX);
    query->method = fastest_method(query);
    if (query->allocation_weight < 0 || query->balance_weight < 0) return 0;
    if (query->allocation_weight + query->balance_weight > PLUGIN_WEIGHTS_MAX) return 0;
    return are_below(query->fit, query->fit_count, FIT_MAX)
        && are_below(balance, query->balance_count, FIT_MAX)
        && are_below(allocation, query->allocation_count, SCORED_MAX);
}

#endif

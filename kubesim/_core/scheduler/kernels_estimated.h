/* NodeResourcesFit and NodeResourcesBalancedAllocation in float32 and int32: twice the rows per vector, and no division per resource.
 * Each function also says which rows are in doubt. Their totals may be wrong, and kernels_totals.h computes them again in float64.
 *
 * A *row* is a node, and its *total* is 0 if the Pod does not fit, or else 1 plus the weighted scores. A `Term` holds one resource's arrays
 * and the Pod's request. An `fvec` or `ivec` has a float or an int32 for each of several rows. NAME() appends the instruction set.
 *
 * A `Query` has the terms `fit` for the filter, `allocation` for the score of NodeResourcesFit, and `balance` for the other plugin.
 * Its `base`, here also called `before`, is each row's balance without the Pod, or NO_ROOM (-1) if the row can take no further Pod.
 * choose_method() in amounts.h selects one of the three ESTIMATE loops, and puts the terms in the order that the loop expects.
 *
 * A *share* is a fraction of a node's allocatable amount, in 65,536ths of a percent (PERCENT_BITS), and WHOLE_NODE is all of it. For
 * example, 5 of 8 cores are the share 62.5 * 65,536: its high bits are the score 62, and its low 16 bits the fraction 0.5.
 * For each row, a Term has `unit`, the share of an amount of 1, and `free`, the free share plus BIAS. They are 0 and -1 on a node without
 * the resource. BIAS is a tiny share that keeps an estimate above the exact value despite rounding errors.
 *
 * Everything follows from the share of a node that stays free with the Pod:
 *
 *   exact    = WHOLE_NODE * (allocatable - used - request) / allocatable
 *   estimate = trunc(free - unit * rounded_request),  with unit = WHOLE_NODE / allocatable and free = unit * (allocatable - used) + BIAS
 *
 * The Pod fits if exact >= 0, and LeastAllocated scores floor(exact / 65,536). For example, an estimate of 37.5 % surely scores 37.
 * One of 37.00005 % is *in doubt*, since the exact share may be just below 37 %.
 *
 * THE ERROR. Where the Pod fits, every share is at most WHOLE_NODE + BIAS < 2^23. In float32, rounding such a share changes it by at most
 * 0.25, and rounding one of its factors by at most 2^-24 * WHOLE_NODE < 0.4. Five values are rounded: the factors `unit` and `request`, and
 * the shares `free`, the product and the difference. That is 2 * 0.4 + 3 * 0.25 < 1.6, and the truncation takes off less than 1:
 *
 *   exact + BIAS - 2.6 < estimate < exact + BIAS + 1.6,  so with BIAS = 4:  exact + 1 < estimate < exact + 6
 *
 * Where the Pod does not fit, the errors grow only by a few 2^-24 of the shortage, so the estimate is below 6.
 *
 * THE DOUBT. A negative estimate therefore never fits. And if an estimate is 8 or more above a whole percent, `exact` lies strictly between
 * that percent and the next. Only the other estimates, 8 in 65,536, are in doubt: their *margin*, estimate & margin_mask, is 0.
 *
 * Round amounts often hit a whole percent, as 2 of 8 GPUs do. A resource is *coarse* if its amounts divide a percent of each node into at
 * most STEPS_MAX equal steps (amounts.h). For such a resource, `exact` is either a whole percent or at least 65,536 / STEPS_MAX = 8 away
 * from one. The estimate then always has the right percent, and the mask leaves no doubt.
 *
 * The balance is 100 - |exact0 - exact1| / 131,072, rounded down. The estimates' distance is off by less than 2.6 + 1.6, so a balance is in
 * doubt within 8 of a whole number. That holds for coarse resources too, since upstream's own rounding in float64 decides there. */

typedef struct {
    ivec shortage; /* negative where the Pod does not fit */
    ivec margin;   /* 0 where a value is in doubt, and otherwise positive */
} NAME(Checks);

/* The estimate of a term's free share with the Pod, or -1 if that is lower. */
INLINE ivec NAME(free_share)(const Term *term, ptrdiff_t row, NAME(Checks) *checks) {
    const fvec share = FLOATS_AT(term->free, row) - FLOATS_AT(term->unit, row) * term->rounded_request;
    const ivec estimate = __builtin_convertvector(FLOAT_HIGHER(share, (fvec){0} - 1.0f), ivec);
    checks->margin = INT_LOWER(checks->margin, estimate & term->margin_mask);
    return estimate;
}

/* Check that the requests of some terms fit. */
INLINE void NAME(check_fit)(const Term *terms, int count, ptrdiff_t row, NAME(Checks) *checks) {
    for (int index = 0; index < count; index++) checks->shortage |= NAME(free_share)(terms + index, row, checks);
}

/* One resource's LeastAllocated score, floor(free percent), or else its utilization, 100 - ceil(free percent). */
INLINE ivec NAME(percent)(ivec free, int strategy) {
    const ivec share = strategy == LEAST_ALLOCATED ? INT_HIGHER(free, INT_SPLAT(0)) : WHOLE_NODE + 2 * BIAS - 1 - free;
    return share >> PERCENT_BITS;
}

/* The NodeResourcesBalancedAllocation score for two free shares, as in write_exact() of kernels_exact.h. */
INLINE ivec NAME(balance_score)(ivec free0, ivec free1, ivec before, int scores_change, NAME(Checks) *checks) {
    const ivec scaled = 2 * WHOLE_NODE + 2 * BIAS - INT_MAGNITUDE(free0 - free1);
    const ivec after = scaled >> (PERCENT_BITS + 1);
    checks->margin = INT_LOWER(checks->margin, scaled & ((2 << PERCENT_BITS) - 4 * BIAS));
    /* Upstream scores the change as 50 + (50 + after - before) / 2. */
    return scores_change ? (150 + after - before) >> 1 : after;
}

/* Write the totals of one vector of rows, and return a bit for each row that is in doubt. */
INLINE uint64_t NAME(write_estimate)(ivec weighted_scores, NAME(Checks) checks, int32_t *totals, ptrdiff_t row) {
    const ivec fits = ~(checks.shortage >> 31); /* all bits set, or none */
    INTS_AT(totals, row) = (1 + weighted_scores) & fits;
    /* Only a margin of 0 turns negative here. A row with a shortage is never in doubt. */
    return INT_SIGNS((checks.margin - 1) & ~checks.shortage);
}

/* ESTIMATE_PAIR, for rows of one block. Bit i of the result is set if row start + i is in doubt. The filter's first two terms are those of
 * the balance. With `is_plain`, a constant, both scores read the same amounts, the strategy is LeastAllocated, and the weights are 1. */
INLINE uint64_t NAME(estimate_pair)(const Query *query, int is_plain, int fit_count, int32_t *totals, ptrdiff_t start, ptrdiff_t end) {
    /* Copies stay in registers, since no store can change them. */
    const Term balanced[] = {query->balance[0], query->balance[1]};
    const Term scored[] = {query->allocation[0], query->allocation[1]};
    const int32_t *base = query->base;
    const int32_t allocation_weight = query->allocation_weight;
    const int32_t balance_weight = query->balance_weight;
    const int strategy = query->strategy;
    const int scores_change = query->scores_change;
    const int shares_amounts = scores_share_amounts(query);
    uint64_t doubts = 0;
    for (ptrdiff_t row = start; row < end; row += INT_LANES) {
        const ivec before = INTS_AT(base, row);
        NAME(Checks) checks = {before, INT_SPLAT(1)}; /* NO_ROOM is negative */
        ivec free0 = NAME(free_share)(balanced, row, &checks);
        ivec free1 = NAME(free_share)(balanced + 1, row, &checks);
        checks.shortage |= free0 | free1;
        NAME(check_fit)(query->fit + 2, fit_count - 2, row, &checks);
        ivec scores = NAME(balance_score)(free0, free1, before, scores_change, &checks);
        if (is_plain) {
            scores += ((free0 >> PERCENT_BITS) + (free1 >> PERCENT_BITS)) >> 1;
        } else {
            if (!shares_amounts) {
                free0 = NAME(free_share)(scored, row, &checks);
                free1 = NAME(free_share)(scored + 1, row, &checks);
            }
            const ivec allocation = (NAME(percent)(free0, strategy) + NAME(percent)(free1, strategy)) >> 1;
            scores = allocation * allocation_weight + scores * balance_weight;
        }
        doubts |= NAME(write_estimate)(scores, checks, totals, row) << (row - start);
    }
    return doubts;
}

/* The NodeResourcesFit score is the weighted mean of the resources' scores, as in allocation_at() of kernels_exact.h. */
typedef struct {
    ivec sum, weights;
} NAME(Mean);

INLINE void NAME(add_to_mean)(NAME(Mean) *mean, ivec free, ivec weight, int strategy, const int32_t *shape) {
    ivec score = NAME(percent)(free, strategy);
    if (strategy == CAPACITY_RATIO) {
        score = INT_LOOK_UP(shape, score);
        weight &= score > 0; /* as upstream, leave out a resource that scores 0 */
    }
    mean->sum += score * weight;
    mean->weights += weight;
}

/* The weights sum to at most 6,000, so the mean is either an integer or 1 / 6,000 away from one, which is more than the rounding error of
 * its division. */
INLINE ivec NAME(rounded_mean)(NAME(Mean) mean, int strategy) {
    if (strategy == CAPACITY_RATIO) mean.sum += mean.weights >> 1; /* makes the truncation below round to the nearest integer */
    const fvec divisor = __builtin_convertvector(INT_HIGHER(mean.weights, INT_SPLAT(1)), fvec);
    return __builtin_convertvector(__builtin_convertvector(mean.sum, fvec) / divisor, ivec);
}

/* ESTIMATE_TRIPLE, like estimate_pair(). The filter's first three terms are those of NodeResourcesFit, so a feasible node has all three
 * resources. The balance has the first two, or no term. With `is_plain`, the filter has no other term, the strategy is MostAllocated, and
 * the plugins' weights are 1. */
INLINE uint64_t NAME(estimate_triple)(const Query *query, int is_plain, int32_t *totals, ptrdiff_t start, ptrdiff_t end) {
    const int strategy = is_plain ? MOST_ALLOCATED : query->strategy;
    const int further_fit_count = is_plain ? 0 : query->fit_count - 3;
    const int32_t allocation_weight = is_plain ? 1 : query->allocation_weight;
    const int32_t balance_weight = is_plain ? 1 : query->balance_weight;
    uint64_t doubts = 0;
    for (ptrdiff_t row = start; row < end; row += INT_LANES) {
        const ivec before = INTS_AT(query->base, row);
        NAME(Checks) checks = {before, INT_SPLAT(1)};
        NAME(Mean) mean = {{0}, {0}};
        ivec free[3];
        UNROLLED for (int index = 0; index < 3; index++) {
            free[index] = NAME(free_share)(query->allocation + index, row, &checks);
            checks.shortage |= free[index];
            NAME(add_to_mean)(&mean, free[index], INT_SPLAT(query->allocation[index].weight), strategy, query->shape);
        }
        NAME(check_fit)(query->fit + 3, further_fit_count, row, &checks);
        ivec scores = NAME(rounded_mean)(mean, strategy) * allocation_weight;
        if (query->balance_count) scores += NAME(balance_score)(free[0], free[1], before, query->scores_change, &checks) * balance_weight;
        doubts |= NAME(write_estimate)(scores, checks, totals, row) << (row - start);
    }
    return doubts;
}

INLINE ivec NAME(allocation_score)(const Query *query, ptrdiff_t row, NAME(Checks) *checks) {
    NAME(Mean) mean = {{0}, {0}};
    for (int index = 0; index < query->allocation_count; index++) {
        const Term *term = &query->allocation[index];
        const ivec weight = (FLOATS_AT(term->unit, row) > 0.0f) & term->weight; /* 0 on the nodes without the resource */
        NAME(add_to_mean)(&mean, NAME(free_share)(term, row, checks), weight, query->strategy, query->shape);
    }
    return NAME(rounded_mean)(mean, query->strategy);
}

/* ESTIMATE_ANY, like estimate_pair() for any strategy, resources and weights. The balance has no term, or two that every node has. */
INLINE uint64_t NAME(estimate_any)(const Query *query, int32_t *totals, ptrdiff_t start, ptrdiff_t end) {
    uint64_t doubts = 0;
    for (ptrdiff_t row = start; row < end; row += INT_LANES) {
        const ivec before = INTS_AT(query->base, row);
        NAME(Checks) checks = {before, INT_SPLAT(1)};
        NAME(check_fit)(query->fit, query->fit_count, row, &checks);
        ivec scores = NAME(allocation_score)(query, row, &checks) * (int32_t)query->allocation_weight;
        if (query->balance_count) { /* a resource that the Pod does not request may be overcommitted, which counts as exactly full */
            const ivec free0 = NAME(free_share)(query->balance, row, &checks);
            const ivec free1 = NAME(free_share)(query->balance + 1, row, &checks);
            const ivec full = INT_SPLAT(BIAS);
            const ivec balance = NAME(balance_score)(INT_HIGHER(free0, full), INT_HIGHER(free1, full), before, query->scores_change, &checks);
            scores += balance * (int32_t)query->balance_weight;
        }
        doubts |= NAME(write_estimate)(scores, checks, totals, row) << (row - start);
    }
    return doubts;
}

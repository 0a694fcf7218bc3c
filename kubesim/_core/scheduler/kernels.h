/* The types of the vectorized loops ("kernels") with which the scheduler filters and scores all nodes for one Pod.
 *
 * For example, a Pod that requests cpu and memory takes three steps:
 *
 *   1. The caller fills a Query, with one Term for cpu and one for memory in each of its lists.
 *   2. The kernel totals() checks and scores these resources on every node, and writes the Totals.
 *   3. The kernel best_rows() adds the other plugins' scores, given as Parts, and finds the nodes with the highest sum.
 *
 *   amounts.h            writes a node's amounts, and builds a Pod's Query
 *   row_sets.h           the operations on sets that need no special instructions
 *   instruction_sets.h   compiles the kernels once per instruction set; kernels_body.h lists their files
 *
 * All builds give the same bits, provided that the compiler does not fuse multiplications and additions (-ffp-contract=off).
 */
#ifndef KUBESIM_KERNELS_H
#define KUBESIM_KERNELS_H

#include <float.h>
#include <math.h>
#include <stddef.h>
#include <stdint.h>

/* An array has one *row* per node, and a *set* of rows has one bit per row. */
enum {
    BLOCK_ROWS = 64, /* a *block* is the rows of one word of a set */
    GROUP_ROWS = 8,  /* the bounds of a range of rows [start, end) are multiples of this */
    TERMS_MAX = 60,  /* the most resources in one list of a Query */
    SCORE_MAX = 100, /* a plugin's highest score, before its weight */
};
enum { LEAST_ALLOCATED, MOST_ALLOCATED, CAPACITY_RATIO }; /* the scoring strategies of NodeResourcesFit */

/* A *term* is one resource, such as cpu, in the filter or in a score: what each node has of it, and what the Pod requests. */
typedef struct {
    const double *allocatable; /* each row's allocatable amount */
    const double *used;        /* the sum of the requests of each row's Pods */
    double request;            /* what the Pod requests */
    int64_t largest;           /* no amount on a node, and no request, exceeds this */
    int32_t weight;            /* the resource's weight in the score of NodeResourcesFit */
    int is_on_all_nodes;       /* every node has the resource */
    /* The same amounts in float32, for a faster first pass. kernels_estimated.h describes these fields. */
    const float *unit;
    const float *free;
    float rounded_request;
    int32_t margin_mask;
} Term;

/* The methods of computing the scores of a Query. All give the same result. */
enum {
    EXACT,           /* in float64 */
    ESTIMATE_ANY,    /* in float32, and in float64 only where rounding may have changed a score */
    ESTIMATE_PAIR,   /* the same, but faster: both scores read the same two resources with equal weights */
    ESTIMATE_TRIPLE, /* likewise for three scored resources that the Pod requests, such as cpu, memory and GPUs */
};

enum { NO_ROOM = -1 };

/* The input of two plugins for one Pod. NodeResourcesFit checks that the Pod *fits*, and scores the *allocation*: how full a node would
 * be. NodeResourcesBalancedAllocation scores the *balance*: how evenly the node's resources would be used.
 * Newer releases of Kubernetes score how the Pod changes the balance, and older ones the resulting balance. */
typedef struct {
    const double *slots; /* how many more Pods fit on a row; -INFINITY without a node */
    double slots_min;    /* the slots that a row needs: 1, or -DBL_MAX if the fit is not checked */
    /* Each row's balance without the Pod (0 unless `scores_change`), or NO_ROOM if the row has too few slots.
     * It does not depend on the requested amounts, so the kernel base() computes it once for many Pods. */
    const int32_t *base;
    int64_t allocation_weight; /* the weight of the plugin NodeResourcesFit */
    int64_t balance_weight;    /* the weight of the plugin NodeResourcesBalancedAllocation */
    int scores_change; /* 1 to score the change of the balance, and 0 to score the resulting balance */
    int strategy;      /* LEAST_ALLOCATED, MOST_ALLOCATED or CAPACITY_RATIO */
    int fit_count, allocation_count, balance_count; /* the lengths of the three lists of terms */
    int method;  /* EXACT, or one of the estimates */
    /* Whether each score reads two resources that every node has, in amounts that keep float64 exact (PAIR_MAX in amounts.h),
     * and the strategy is not CAPACITY_RATIO. This selects a faster float64 loop, and is one of the conditions of ESTIMATE_PAIR. */
    int is_pair;
    Term fit[TERMS_MAX];          /* the resources that must fit */
    Term allocation[TERMS_MAX];   /* those of the allocation score */
    Term balance[TERMS_MAX];      /* those of the balance score */
    int32_t shape[SCORE_MAX + 1]; /* CAPACITY_RATIO: the score of each utilization */
} Query;

/* The result of a query. A row's *total* is 0 if the Pod does not fit, and otherwise 1 plus the weighted scores of the two plugins. */
typedef struct {
    int32_t *values;  /* the total of each row */
    int32_t *highest; /* the highest total in each block */
    uint64_t *fits;   /* the set of rows with a total above 0 */
    uint64_t *top;    /* the set of rows with their block's highest total; a word is 0 until it is needed */
} Totals;

static inline size_t totals_bytes(ptrdiff_t capacity) {
    return capacity * sizeof(int32_t) + capacity / BLOCK_ROWS * (2 * sizeof(uint64_t) + sizeof(int32_t));
}

/* Lay the arrays out in `totals_bytes` zeroed bytes. */
static inline void init_totals(Totals *totals, void *memory, ptrdiff_t capacity) {
    totals->values = memory;
    totals->fits = (uint64_t *)(totals->values + capacity);
    totals->top = totals->fits + capacity / BLOCK_ROWS;
    totals->highest = (int32_t *)(totals->top + capacity / BLOCK_ROWS);
}

/* A *part* is a set of feasible rows that have the same sum of weighted scores from all other plugins. */
typedef struct {
    const uint64_t *rows;
    int64_t score;
} Part;

/* Normalizes a plugin's raw score to 0..100, and weights it. One formula serves all plugins:
 *
 *   weight * floor(outer * ((offset + slope * round(clamp(raw, low, high))) / divisor))
 *
 * For example, 100 * raw / highest has outer 1, offset 0, slope 100, and the highest raw score as its divisor. */
typedef struct {
    double weight;                 /* the plugin's weight in the profile */
    double outer;                  /* 100 if upstream multiplies after dividing, which rounds differently; otherwise 1 */
    double offset, slope, divisor; /* the linear function; a negative slope prefers low raw scores */
    double low, high;              /* the range of the raw scores */
} Scale;

/* The kernels for one instruction set. The file that defines a function describes it. */
typedef struct {
    const char *name;
    /* The two resource plugins: kernels_exact.h and kernels_totals.h */
    void (*base)(const Query *, int32_t *base, ptrdiff_t start, ptrdiff_t end);
    ptrdiff_t (*totals)(const Query *, const Totals *, ptrdiff_t start, ptrdiff_t end);
    /* Sets of rows: kernels_sets.h */
    void (*pack)(uint64_t *rows, const uint8_t *flags, ptrdiff_t block_count); /* make a set from flags */
    void (*keep_at_least)(uint64_t *rows, const double *values, double low, ptrdiff_t block_count); /* drop the rows below `low` */
    int (*split)(uint64_t *rows, const uint64_t *by, uint64_t *inside, ptrdiff_t block_count); /* move those in `by` to `inside` */
    ptrdiff_t (*count_rows)(const uint64_t *rows, ptrdiff_t block_count);
    ptrdiff_t (*nth_row)(const uint64_t *rows, ptrdiff_t number);
    /* The other plugins' scores: kernels_scores.h. `scored` marks the entries of `raw` that count. */
    void (*assign)(double *values, const uint64_t *rows, double value, ptrdiff_t block_count); /* values[rows] = value */
    void (*add)(double *sums, const double *values, double slope, double offset, ptrdiff_t size); /* sums += slope * values + offset */
    void (*extremes)(const double *raw, const double *scored, Scale *, ptrdiff_t size); /* find the Scale's `low` and `high` */
    void (*add_scaled)(double *scores, const double *raw, const double *scored, const Scale *, ptrdiff_t size); /* apply the Scale */
    /* The best rows: kernels_choice.h */
    ptrdiff_t (*best_rows)(const Totals *, const Part *, int part_count, uint64_t *best, ptrdiff_t block_count);
    ptrdiff_t (*best_scored_rows)(const Totals *, const double *scores, uint64_t *best, ptrdiff_t block_count);
    /* A user's score function: kernels_packed.h */
    void (*gather)(double *packed, ptrdiff_t count, const double *values, const uint64_t *rows, ptrdiff_t block_count);
    double (*highest_packed)(const double *packed, ptrdiff_t count);
    void (*rows_at_least_packed)(uint64_t *found, const uint64_t *rows, const double *packed, ptrdiff_t count, double low, ptrdiff_t blocks);
    double (*highest_in_block)(const double *block_values, uint64_t rows);
} Kernels;

#endif

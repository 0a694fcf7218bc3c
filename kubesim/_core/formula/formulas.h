/* The types with which formulas are run. program_loops.h and search_loops.h have the loops, and formula_builds.h compiles them. */
#ifndef KUBESIM_FORMULAS_H
#define KUBESIM_FORMULAS_H

#include <stddef.h>
#include <stdint.h>

enum {
    SLOTS = 64, /* the most items that one run of a program computes; also the rows of a leaf, and the leaves of a group */
    STEP = 16,  /* a program computes a multiple of so many items, and the surplus has no meaning */
};

/* The order is that of OPERATIONS in programs.pyx. */
enum {
    ADD, SUBTRACT, MULTIPLY, DIVIDE, MINIMUM, MAXIMUM, LESS, LESS_EQUAL, EQUAL, NOT_EQUAL, ABSOLUTE, NEGATIVE, SQUARE_ROOT, FLOOR, CEIL,
    TRUNC, RINT, WHERE, SPREAD, POW, FLOOR_DIVIDE, NUMPY_LOOP,
};

typedef void (*NumpyLoop)(char **arrays, const ptrdiff_t *counts, const ptrdiff_t *strides, void *data);

typedef struct {
    const double *items; /* NULL for a field of the input */
    int32_t field;
    int32_t step; /* STEP; or 0 for a scalar, which is stored as STEP equal items */
} Operand;

typedef struct {
    int32_t code, operand_count;
    double *out;
    Operand operands[3]; /* the unused ones repeat the last */
    NumpyLoop loop;      /* these two for FLOOR_DIVIDE and NUMPY_LOOP */
    void *loop_data;
} Instruction;

typedef struct {
    Instruction *first, *end;
    Operand result;
} Program;

/* A leaf has rows in its first `size` slots. Or it has many equal rows, which share one slot. */
typedef struct {
    int32_t size;
    int32_t equal_count; /* 0 unless equal rows share the slot */
    uint64_t *equal_B;
    int32_t rows[SLOTS];
} Leaf;

typedef struct {
    ptrdiff_t field_count, leaf_count, block_count;
    Leaf *leaves;
    double *values; /* by leaf, field and slot */
    double *boxes;  /* by group of leaves, field, end (low or high), and leaf of the group. An empty leaf has inf and -inf */
} Tree;

/* A row has room if this field is at least the request. */
typedef struct {
    ptrdiff_t field;
    double request;
} Filter;

typedef struct {
    const Leaf *leaf;
    uint64_t slots;
} Tie;

typedef struct {
    /* The input: */
    const Program *score, *upper_bound;
    Filter *filters; /* at least one */
    ptrdiff_t filter_count;
    const uint64_t *allowed_B;
    /* The result: the best rows, and their score. */
    Tie *ties;
    ptrdiff_t tie_count;
    double best;
    /* Scratch space: */
    double *upper_bounds; /* by leaf */
    double *tops;     /* by group */
    /* The work of all searches: */
    int64_t visit_count, scored_count, tied_count;
} Search;

enum { HAS_NAN = -1 };

/* The loops for one instruction set. */
typedef struct {
    const double *(*run)(const Program *, const double *fields, ptrdiff_t stride, ptrdiff_t count);
    ptrdiff_t (*search)(const Tree *, Search *, uint64_t *best_B, ptrdiff_t *row);
    void (*extremes)(const double *items, ptrdiff_t count, double *low, double *high);
} Loops;

#endif

/* Run each operation of a formula, and searches of a tree, on drawn numbers. Print a hash of the results for each instruction set. */
#include <stdio.h>
#include <stdlib.h>

#include "formula_builds.h"

enum { LEAVES = 2 * SLOTS };
static const double ODD[] = {0.0, -0.0, 1, -1, 0.5, -2.5, 3, 0.1, 1e300, 5e-324, 0x1p52, INFINITY, -INFINITY, NAN};
static uint64_t state, hash;

static uint64_t draw(uint64_t count) {
    state = state * 6364136223846793005u + 1442695040888963407u;
    return (state >> 33) % count;
}

static void note(double value) {
    uint64_t bits = 1; /* the bits of a NaN differ between processors */
    if (value == value) memcpy(&bits, &value, sizeof(bits));
    hash = (hash ^ bits ^ bits >> 32) * 1099511628211u;
}

static void in_place_of_numpy(char **arrays, const ptrdiff_t *counts, const ptrdiff_t *strides, void *data) {
    for (ptrdiff_t item = 0; item < counts[0]; item++) ((double *)arrays[2])[item] = 42;
}

static void run_operation(const Loops *loops, int code) {
    double fields[3 * SLOTS], out[SLOTS];
    ptrdiff_t count = 1 + draw(draw(2) ? SLOTS : 3);
    for (int item = 0; item < 3 * SLOTS; item++) fields[item] = draw(3) ? (draw(2000) - 1000.0) / 4 : ODD[draw(sizeof(ODD) / sizeof(double))];
    Instruction instruction = {code, 2, out, {{NULL, 0, STEP}, {NULL, 1, STEP}, {NULL, 2, STEP}}, in_place_of_numpy, NULL};
    Program program = {&instruction, &instruction + 1, {out, 0, STEP}};
    const double *results = loops->run(&program, fields, SLOTS, count);
    for (ptrdiff_t item = 0; item < count; item++) note(results[item]);
}

/* The score is the only field, so the upper bound is the high end of the box. */
static void search_tree(const Loops *loops) {
    static Leaf leaves[LEAVES];
    static double values[LEAVES * SLOTS], boxes[2 * LEAVES], upper_bounds[LEAVES], tops[LEAVES / SLOTS];
    static Tie ties[LEAVES];
    uint64_t allowed_B[LEAVES], best_B[LEAVES] = {0};
    Tree tree = {1, 1 + draw(LEAVES), LEAVES, leaves, values, boxes};
    uint64_t value_count = 1 + draw(5000);
    for (int leaf = 0; leaf < LEAVES; leaf++) {
        double *low = boxes + leaf / SLOTS * 2 * SLOTS + leaf % SLOTS;
        leaves[leaf].size = leaf < tree.leaf_count ? draw(SLOTS + 1) : 0;
        allowed_B[leaf] = draw(1 << 30) << 32 | draw(1 << 30);
        for (int slot = 0; slot < SLOTS; slot++) {
            leaves[leaf].rows[slot] = leaf * SLOTS + slot;
            values[leaf * SLOTS + slot] = draw(value_count);
        }
        loops->extremes(values + leaf * SLOTS, leaves[leaf].size, low, low + SLOTS);
        note(*low);
    }
    Program score = {NULL, NULL, {NULL, 0, STEP}}, upper_bound = {NULL, NULL, {NULL, 1, STEP}};
    Filter filter = {0, draw(value_count + 1)};
    Search search = {.score = &score, .upper_bound = &upper_bound, .filters = &filter, .filter_count = 1, .allowed_B = allowed_B};
    search.ties = ties;
    search.upper_bounds = upper_bounds;
    search.tops = tops;
    ptrdiff_t row = -1;
    note(loops->search(&tree, &search, best_B, &row));
    note(row);
    note(search.visit_count);
    for (int block = 0; block < LEAVES; block++) note(best_B[block] % 1000000007);
}

int main(int count, char **arguments) {
    for (int is_portable = 0; is_portable < 2; is_portable++) {
        state = hash = 1;
        for (int round = 0; round < atoi(arguments[1]); round++) {
            for (int code = ADD; code <= FLOOR_DIVIDE; code++)
                if (code != POW) run_operation(choose_loops(is_portable), code);
            search_tree(choose_loops(is_portable));
        }
        printf("%s %llx\n", is_portable ? "portable" : "widest", (unsigned long long)hash);
    }
}

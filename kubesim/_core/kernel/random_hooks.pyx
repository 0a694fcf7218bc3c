"""Lets each thread have its own generator behind the functions of the ``random`` module.

Those functions are bound methods of one hidden generator, and assigning to them misses every ``from random import random`` that has run
already. So the C function pointers of the five methods that touch a generator's state are replaced, as in ``clock_hooks``.
"""

import _random

cdef extern from "Python.h":
    """
    #define kubesim_method(descriptor) (((PyMethodDescrObject*)(descriptor))->d_method)
    #define kubesim_flags(descriptor) (kubesim_method(descriptor)->ml_flags)
    #define kubesim_get(descriptor) ((void*)kubesim_method(descriptor)->ml_meth)
    #define kubesim_set(descriptor, function) (kubesim_method(descriptor)->ml_meth = (PyCFunction)(function))
    """
    int kubesim_flags(object)
    void* kubesim_get(object)
    void kubesim_set(object, void*)
    int METH_O, METH_NOARGS, METH_FASTCALL

ctypedef object (*Plain)(object, void*)
ctypedef object (*Fast)(object, void*, Py_ssize_t)

cdef enum:
    RANDOM, GETRANDBITS, GETSTATE, SETSTATE, SEED, METHOD_COUNT

cdef tuple methods = tuple([vars(_random.Random)[name] for name in ("random", "getrandbits", "getstate", "setstate", "seed")])
cdef void* originals[METHOD_COUNT]
cdef object shared = None
cdef object choose = None


cdef inline object target(object generator):
    return choose() if generator is shared else generator


cdef object on_random(object generator, void* unused):
    return (<Plain>originals[RANDOM])(target(generator), unused)


cdef object on_getrandbits(object generator, void* count):
    return (<Plain>originals[GETRANDBITS])(target(generator), count)


cdef object on_getstate(object generator, void* unused):
    return (<Plain>originals[GETSTATE])(target(generator), unused)


cdef object on_setstate(object generator, void* state):
    return (<Plain>originals[SETSTATE])(target(generator), state)


cdef object on_seed(object generator, void* arguments, Py_ssize_t count):
    return (<Fast>originals[SEED])(target(generator), arguments, count)


def install(shared_generator, choose_generator):
    """Let every use of ``shared_generator`` act on the generator that ``choose_generator()`` returns.

    Raises RuntimeError if hooks are installed already.
    """
    global shared, choose
    if shared is not None:
        raise RuntimeError("the random hooks are installed already")
    for index, flags in enumerate((METH_NOARGS, METH_O, METH_NOARGS, METH_O, METH_FASTCALL)):
        if kubesim_flags(methods[index]) != flags:
            raise RuntimeError(f"{methods[index]!r} has an unknown calling convention in this version of Python")
        originals[index] = kubesim_get(methods[index])
    shared, choose = shared_generator, choose_generator
    kubesim_set(methods[RANDOM], <void*>on_random)
    kubesim_set(methods[GETRANDBITS], <void*>on_getrandbits)
    kubesim_set(methods[GETSTATE], <void*>on_getstate)
    kubesim_set(methods[SETSTATE], <void*>on_setstate)
    kubesim_set(methods[SEED], <void*>on_seed)


def uninstall():
    """Restore the original methods."""
    global shared, choose
    if shared is not None:
        for index in range(METHOD_COUNT):
            kubesim_set(methods[index], originals[index])
        shared = choose = None

"""The Cython extension modules that implement the hot paths of kubesim. This package is private."""

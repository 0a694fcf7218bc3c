"""A column-oriented reader for tables in CSV, JSON, Parquet or memory. It is used for traces, nodes and demand files.

``Content`` loads a source, ``Grid`` splits it into columns of ``Cells``, ``headers`` maps those columns to the standard fields of a
``Frame``, and ``values`` converts them to arrays.
"""

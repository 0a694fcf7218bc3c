"""Tables as people and programs save them, read by column: files, cells, headers and their values."""

# Declarations for reading.pyx, which copies and parses the Pods that enter the scheduler.

cpdef enum:  # The bits of ``Facts.features``, which say what a Pod uses. Only ``Framework.features`` sets IMAGES and NODE_NAME.
    HOST_PORTS = 1
    STORAGE = 2
    DEVICES = 4
    SPREAD = 8
    POD_TERMS = 16
    IMAGES = 32
    NODE_NAME = 64

"""Code that the scheduler's volume plugins share for working with PersistentVolumeClaims, PersistentVolumes and StorageClasses."""

"""Claims, volumes and storage classes, as the volume plugins share them."""

"""kubesim's version. It has its own module so that the build can read it without importing the package."""

VERSION = "0.21.0"

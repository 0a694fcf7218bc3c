"""The version, kept alone so that the build reads it without importing the package."""

VERSION = "0.4.0"

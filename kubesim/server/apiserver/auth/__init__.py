"""Authentication, authorization, tokens and certificates."""

"""kwok's Stage resources, which script the lifecycle of other objects. They behave as in kwok, so existing Stages work unchanged."""

"""The API client that simulated components use, with informers and related helpers in the style of client-go."""

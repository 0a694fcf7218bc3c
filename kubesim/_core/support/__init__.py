"""Small compiled helpers of the apiserver, the clients and the codecs."""

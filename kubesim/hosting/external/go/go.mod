// Only for `go vet`. The packages are compiled as part of the user's module, under its path.
module kubesim.dev/overlay

go 1.19

// Only for `go vet`. The files are compiled as part of the user's main package.
module kubesim.dev/clock

go 1.19

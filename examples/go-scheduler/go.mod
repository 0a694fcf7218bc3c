module example.com/first-fit

go 1.26.0

module example/store

go 1.18

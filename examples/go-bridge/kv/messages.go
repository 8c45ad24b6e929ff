// Package kv has the example store's own protocol, which is Go's net/rpc with batches, and its client library.
package kv

// Request is a put, or else a get.
type Request struct {
	IsPut bool
	Key   string
	Value []byte
}

// Response answers a request. That of a put is empty.
type Response struct {
	Found bool
	Value []byte
}

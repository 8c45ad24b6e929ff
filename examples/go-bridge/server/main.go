// A key-value server with a protocol of its own: one call of net/rpc executes a batch on a map.
package main

import (
	"flag"
	"log"
	"net"
	"net/rpc"
	"sync"

	"example/store/kv"
)

// Store is shared by all connections.
type Store struct {
	lock    sync.Mutex
	records map[string][]byte
}

// Execute applies the requests in their order.
func (store *Store) Execute(requests []kv.Request, responses *[]kv.Response) error {
	*responses = make([]kv.Response, len(requests))
	store.lock.Lock()
	defer store.lock.Unlock()
	for i, request := range requests {
		if request.IsPut {
			store.records[request.Key] = request.Value
		} else {
			value, found := store.records[request.Key]
			(*responses)[i] = kv.Response{Found: found, Value: value}
		}
	}
	return nil
}

func main() {
	address := flag.String("listen", "127.0.0.1:8080", "the address and port to listen on")
	flag.Parse()
	if err := rpc.Register(&Store{records: map[string][]byte{}}); err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", *address)
	if err != nil {
		log.Fatal(err)
	}
	rpc.Accept(listener)
}

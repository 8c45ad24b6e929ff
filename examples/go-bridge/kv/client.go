package kv

import (
	"fmt"
	"hash/crc32"
	"net"
	"net/rpc"
	"time"
)

const dialTime = 3 * time.Second

// Client has one connection to each server.
type Client struct {
	servers []*rpc.Client
}

// Dial connects to the servers. All clients must list them in the same order.
func Dial(addresses []string) (*Client, error) {
	client := &Client{}
	for _, address := range addresses {
		connection, err := net.DialTimeout("tcp", address, dialTime)
		if err != nil {
			client.Close()
			return nil, err
		}
		client.servers = append(client.servers, rpc.NewClient(connection))
	}
	return client, nil
}

// Close ends all connections.
func (client *Client) Close() {
	for _, server := range client.servers {
		// The only error says that the connection has ended already.
		_ = server.Close()
	}
}

// Execute sends each server its share of the requests in one call, and returns the responses in the requests' order.
// After an error, each of the requests may have taken effect.
func (client *Client) Execute(requests []Request) ([]Response, error) {
	owners := make([]int, len(requests))
	shares := make([][]Request, len(client.servers))
	for i, request := range requests {
		owner := int(crc32.ChecksumIEEE([]byte(request.Key)) % uint32(len(client.servers)))
		owners[i] = owner
		shares[owner] = append(shares[owner], request)
	}
	answers := make([][]Response, len(client.servers))
	var calls []*rpc.Call
	for owner, share := range shares {
		if len(share) > 0 {
			calls = append(calls, client.servers[owner].Go("Store.Execute", share, &answers[owner], nil))
		}
	}
	for _, call := range calls {
		if <-call.Done; call.Error != nil {
			return nil, fmt.Errorf("a call has failed: %w", call.Error)
		}
	}
	responses := make([]Response, len(requests))
	for i, owner := range owners {
		responses[i] = answers[owner][0]
		answers[owner] = answers[owner][1:]
	}
	return responses, nil
}

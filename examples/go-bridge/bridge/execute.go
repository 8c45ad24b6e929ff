package main

import "example/store/kv"

// execute is the only function to change: it passes the benchmark's operations to your client library.
//
// Each connection of the benchmark has its own call, and these calls run concurrently. Three rules hold:
//  1. Operations on the same key must take effect in their order.
//  2. A get of a key without a value must leave Found false.
//  3. Return each error, and do not exit. The benchmark then counts the current pipeline as failed,
//     and the bridge calls execute again for the next one.
func execute(servers []string, pipelines *Pipelines) error {
	client, err := kv.Dial(servers)
	if err != nil {
		return err
	}
	defer client.Close()
	for pipelines.Next() {
		operations := pipelines.Operations
		requests := make([]kv.Request, len(operations))
		for i, operation := range operations {
			requests[i] = kv.Request{IsPut: operation.IsPut, Key: operation.Key, Value: operation.Value}
		}
		responses, err := client.Execute(requests)
		if err != nil {
			return err
		}
		for i, response := range responses {
			operations[i].Found = response.Found
			operations[i].Value = response.Value
		}
	}
	return nil
}

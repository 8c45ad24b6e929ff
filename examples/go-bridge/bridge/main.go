// A bridge from the benchmark to a store with a protocol of its own. It answers Redis' GET and SET by calling execute.
// Change only execute.go. docs/bridges.md has the steps.
package main

import (
	"errors"
	"flag"
	"io"
	"log"
	"net"
	"strings"
	"sync/atomic"
	"time"
)

// retryPause keeps a connection from dialling a failed server in a tight loop.
const retryPause = 10 * time.Millisecond

// lastFailure is the text of the latest error, which the log does not repeat.
var lastFailure atomic.Value

func main() {
	address := flag.String("listen", "127.0.0.1:6379", "the address and port to listen on")
	servers := flag.String("servers", "127.0.0.1:8080", "the servers' addresses, with commas")
	flag.Parse()
	listener, err := net.Listen("tcp", *address)
	if err != nil {
		log.Fatal(err)
	}
	for {
		connection, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go serve(connection, strings.Split(*servers, ","))
	}
}

func serve(connection net.Conn, servers []string) {
	defer connection.Close()
	pipelines := newPipelines(connection)
	for pipelines.receive() {
		err := execute(servers, pipelines)
		if pipelines.endCause != nil {
			break
		}
		if err == nil {
			err = errors.New("execute has returned before pipelines.Next was false")
		}
		if lastFailure.Swap(err.Error()) != err.Error() {
			log.Print(err)
		}
		pipelines.fail(err)
		time.Sleep(retryPause)
	}
	if !errors.Is(pipelines.endCause, io.EOF) {
		log.Print(pipelines.endCause)
	}
}

// A key-value server that the benchmark can measure: Redis' GET and SET in front of a map.
// Put your own store behind Get and Set. docs/your-store.md has the steps.
package main

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/signal"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

const (
	wordsMax     = 1 << 20
	wordBytesMax = 16 << 20
	bufferBytes  = 64 << 10
)

// Store is shared by all connections.
type Store struct {
	lock    sync.RWMutex
	records map[string][]byte
}

// Get returns the value of the key's last Set.
func (store *Store) Get(key string) ([]byte, bool) {
	store.lock.RLock()
	defer store.lock.RUnlock()
	value, found := store.records[key]
	return value, found
}

// Set keeps the slice, so the caller must not change it afterwards.
func (store *Store) Set(key string, value []byte) {
	store.lock.Lock()
	defer store.lock.Unlock()
	store.records[key] = value
}

func main() {
	address := flag.String("listen", "127.0.0.1:6379", "the address and port to listen on")
	profile := flag.String("cpuprofile", "", "the file that gets a CPU profile when the server is stopped")
	flag.Parse()
	if *profile != "" {
		profileUntilStopped(*profile)
	}
	listener, err := net.Listen("tcp", *address)
	if err != nil {
		log.Fatal(err)
	}
	store := &Store{records: map[string][]byte{}}
	for {
		connection, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go func() {
			defer connection.Close()
			if err := serve(connection, store); !errors.Is(err, io.EOF) {
				log.Print(err)
			}
		}()
	}
}

// profileUntilStopped records a CPU profile. SIGTERM or Ctrl-C completes the file, and ends the program.
func profileUntilStopped(path string) {
	file, err := os.Create(path)
	if err != nil {
		log.Fatal(err)
	}
	if err := pprof.StartCPUProfile(file); err != nil {
		log.Fatal(err)
	}
	stopped := make(chan os.Signal, 1)
	signal.Notify(stopped, syscall.SIGTERM, os.Interrupt)
	go func() {
		<-stopped
		pprof.StopCPUProfile()
		if err := file.Close(); err != nil {
			log.Fatal(err)
		}
		os.Exit(0)
	}()
}

// serve answers a connection's commands in their order.
func serve(connection net.Conn, store *Store) error {
	in := bufio.NewReaderSize(connection, bufferBytes)
	out := bufio.NewWriterSize(connection, bufferBytes)
	for {
		words, err := readCommand(in)
		if err != nil {
			return err
		}
		execute(words, store, out)
		// The replies to a whole pipeline share one write. Flush also reports the errors of earlier writes.
		if in.Buffered() == 0 {
			if err := out.Flush(); err != nil {
				return err
			}
		}
	}
}

func execute(words [][]byte, store *Store, out *bufio.Writer) {
	switch name := strings.ToUpper(string(words[0])); {
	case name == "GET" && len(words) == 2:
		if value, found := store.Get(string(words[1])); found {
			fmt.Fprintf(out, "$%d\r\n%s\r\n", len(value), value)
		} else {
			out.WriteString("$-1\r\n")
		}
	case name == "SET" && len(words) == 3:
		store.Set(string(words[1]), words[2])
		out.WriteString("+OK\r\n")
	default:
		out.WriteString("-ERR unknown command\r\n")
	}
}

// readCommand reads "*COUNT\r\n", and then "$LENGTH\r\nBYTES\r\n" for each word. Words may contain any byte.
func readCommand(in *bufio.Reader) ([][]byte, error) {
	count, err := readNumber(in, '*', 1, wordsMax)
	if err != nil {
		return nil, err
	}
	words := make([][]byte, count)
	for i := range words {
		length, err := readNumber(in, '$', 0, wordBytesMax)
		if err != nil {
			return nil, err
		}
		word := make([]byte, length+len("\r\n"))
		if _, err := io.ReadFull(in, word); err != nil {
			return nil, err
		}
		words[i] = word[:length]
	}
	return words, nil
}

func readNumber(in *bufio.Reader, mark byte, least, most int) (int, error) {
	line, err := in.ReadSlice('\n')
	if err != nil {
		return 0, err
	}
	number, err := strconv.Atoi(strings.TrimSpace(string(line[1:])))
	if line[0] != mark || err != nil || number < least || number > most {
		return 0, fmt.Errorf("expected %c and a number from %d to %d, but got %q", mark, least, most, line)
	}
	return number, nil
}

// A plain client of the example's server. Compare its rate with the benchmark's to see the cost of the bridge.
// It runs YCSB-B with theta 0.99, and checks no value.
package main

import (
	"flag"
	"fmt"
	"log"
	"math"
	"math/rand"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"example/store/kv"
)

const (
	theta      = 0.99
	putShare   = 0.05
	valueBytes = 128
	warmUp     = time.Second
)

// zipfian draws ranks by the method of Gray et al., "Quickly Generating Billion-Record Synthetic Databases", as YCSB does.
type zipfian struct {
	records, zeta, zetaOfTwo, eta float64
}

func newZipfian(records int) zipfian {
	z := zipfian{records: float64(records), zetaOfTwo: 1 + math.Pow(0.5, theta)}
	for rank := 1; rank <= records; rank++ {
		z.zeta += math.Pow(float64(rank), -theta)
	}
	z.eta = (1 - math.Pow(2/z.records, 1-theta)) / (1 - z.zetaOfTwo/z.zeta)
	return z
}

func (z zipfian) rank(uniform float64) int {
	if uniform*z.zeta < 1 {
		return 0
	}
	if uniform*z.zeta < z.zetaOfTwo {
		return 1
	}
	return int(z.records * math.Pow(z.eta*uniform-z.eta+1, 1/(1-theta)))
}

func main() {
	servers := flag.String("servers", "127.0.0.1:8080", "the servers' addresses, with commas")
	records := flag.Int("records", 1_000_000, "the records to load")
	tasks := flag.Int("tasks", 8, "the concurrent tasks, each with its own connections")
	batchSize := flag.Int("batch-size", 1024, "the operations in a batch")
	secs := flag.Int("secs", 10, "the length of the measurement")
	flag.Parse()
	addresses := strings.Split(*servers, ",")
	load(dial(addresses), *records, *batchSize)
	ranks := newZipfian(*records)
	var answered int64
	for task := 0; task < *tasks; task++ {
		go work(dial(addresses), ranks, rand.New(rand.NewSource(int64(task))), *batchSize, &answered)
	}
	time.Sleep(warmUp)
	before := atomic.LoadInt64(&answered)
	began := time.Now()
	time.Sleep(time.Duration(*secs) * time.Second)
	fmt.Printf("throughput %.0f ops/s\n", float64(atomic.LoadInt64(&answered)-before)/time.Since(began).Seconds())
}

func dial(addresses []string) *kv.Client {
	client, err := kv.Dial(addresses)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func load(client *kv.Client, records, batchSize int) {
	defer client.Close()
	value := make([]byte, valueBytes)
	for first := 0; first < records; first += batchSize {
		var requests []kv.Request
		for record := first; record < first+batchSize && record < records; record++ {
			requests = append(requests, kv.Request{IsPut: true, Key: strconv.Itoa(record), Value: value})
		}
		if _, err := client.Execute(requests); err != nil {
			log.Fatal(err)
		}
	}
}

// work never returns.
func work(client *kv.Client, ranks zipfian, random *rand.Rand, batchSize int, answered *int64) {
	value := make([]byte, valueBytes)
	requests := make([]kv.Request, batchSize)
	for {
		for i := range requests {
			requests[i] = kv.Request{Key: strconv.Itoa(ranks.rank(random.Float64()))}
			if random.Float64() < putShare {
				requests[i].IsPut = true
				requests[i].Value = value
			}
		}
		if _, err := client.Execute(requests); err != nil {
			log.Fatal(err)
		}
		atomic.AddInt64(answered, int64(batchSize))
	}
}

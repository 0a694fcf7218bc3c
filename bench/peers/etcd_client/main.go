// A load of writes through etcd's own Go client, for `python -m bench etcd-puts`. It prints one line of JSON.
//
// All callers share one connection, and each call has a deadline, as in kube-apiserver. With -check, it reads the writes back instead.
// The versions in go.mod are those of examples/go-election, so that both share Go's build cache.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const callTimeout = time.Minute

var (
	endpoint   = flag.String("endpoint", "", "the server's client URL")
	prefix     = flag.String("prefix", "/load/", "the prefix of the keys, which must be new")
	callers    = flag.Int("callers", 64, "concurrent callers")
	writes     = flag.Int("writes", 10240, "writes of all callers together")
	valueBytes = flag.Int("value-bytes", 256, "the size of a value")
	isTxn      = flag.Bool("txn", false, "create each key in a transaction, as Kubernetes does")
	isCheck    = flag.Bool("check", false, "verify the keys that a run with the same flags has written")
)

func keyOf(number int) string {
	return fmt.Sprintf("%s%09d", *prefix, number)
}

func valueOf(number int) string {
	value := bytes.Repeat([]byte{'v'}, *valueBytes)
	copy(value, fmt.Sprint(number))
	return string(value)
}

func write(client *clientv3.Client, number int) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	key, value := keyOf(number), valueOf(number)
	if !*isTxn {
		_, err := client.Put(ctx, key, value)
		return err
	}
	isNew := clientv3.Compare(clientv3.ModRevision(key), "=", 0)
	response, err := client.Txn(ctx).If(isNew).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
	if err == nil && !response.Succeeded {
		return fmt.Errorf("%s exists already", key)
	}
	return err
}

func read(client *clientv3.Client) *clientv3.GetResponse {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	response, err := client.Get(ctx, *prefix, clientv3.WithPrefix())
	if err != nil {
		log.Fatal(err)
	}
	return response
}

func load(client *clientv3.Client) map[string]float64 {
	read(client) // connects, and waits for a leader
	latencies := make([]time.Duration, *writes)
	var group sync.WaitGroup
	start := time.Now()
	for caller := range *callers {
		group.Go(func() {
			for number := caller; number < *writes; number += *callers {
				begun := time.Now()
				if err := write(client, number); err != nil {
					log.Fatal(err)
				}
				latencies[number] = time.Since(begun)
			}
		})
	}
	group.Wait()
	rate := float64(*writes) / time.Since(start).Seconds()
	slices.Sort(latencies)
	return map[string]float64{"writes_per_second": rate, "p99_seconds": latencies[*writes*99/100].Seconds()}
}

func check(client *clientv3.Client) map[string]float64 {
	response := read(client)
	if len(response.Kvs) != *writes {
		log.Fatalf("%d writes have left %d keys", *writes, len(response.Kvs))
	}
	for number, record := range response.Kvs {
		if string(record.Key) != keyOf(number) || string(record.Value) != valueOf(number) || record.Version != 1 {
			log.Fatalf("%s is not what was written", record.Key)
		}
	}
	return map[string]float64{"revision": float64(response.Header.Revision)}
}

func main() {
	flag.Parse()
	if *endpoint == "" || *callers < 1 || *writes < 1 || *valueBytes < 0 {
		flag.Usage()
		os.Exit(2)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}, Logger: zap.NewNop()})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	run := load
	if *isCheck {
		run = check
	}
	if err := json.NewEncoder(os.Stdout).Encode(run(client)); err != nil {
		log.Fatal(err)
	}
}

// A candidate in an election with etcd's concurrency package. While it leads, it counts up in the key "counter".
//
// With --bug it writes without checking that it still leads, so a leader that was paused overwrites the work of its successor.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const leaseSeconds = 10

var bug = flag.Bool("bug", false, "write without checking the leadership")

func main() {
	flag.Parse()
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Getenv("ETCD_ENDPOINTS"), ","), Logger: zap.NewNop()})
	if err != nil {
		log.Fatal(err)
	}
	for {
		fmt.Println("no longer a candidate:", serveTerm(client, flag.Arg(0)))
		time.Sleep(time.Second)
	}
}

// serveTerm campaigns, and leads until its lease ends or a request fails.
func serveTerm(client *clientv3.Client, name string) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(leaseSeconds))
	if err != nil {
		return err
	}
	defer session.Close()
	election := concurrency.NewElection(session, "election")
	if err := election.Campaign(session.Ctx(), name); err != nil {
		return err
	}
	fmt.Println("leading")
	for err == nil {
		err = count(client, election)
	}
	return err
}

func count(client *clientv3.Client, election *concurrency.Election) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	response, err := client.Get(ctx, "counter")
	cancel()
	if err != nil {
		return err
	}
	value := 0
	if len(response.Kvs) > 0 {
		value, _ = strconv.Atoi(string(response.Kvs[0].Value))
	}
	time.Sleep(2 * time.Second) // the work
	ctx, cancel = context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	transaction := client.Txn(ctx)
	if !*bug {
		transaction = transaction.If(clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev()))
	}
	result, err := transaction.Then(clientv3.OpPut("counter", strconv.Itoa(value+1))).Commit()
	if err == nil && !result.Succeeded {
		return concurrency.ErrElectionNotLeader
	}
	return err
}

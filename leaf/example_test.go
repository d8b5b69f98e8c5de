package leaf_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/leaf"
)

// This example is a program that stores sales receipts in a stream of an embedded leaf, without
// using the network.
func Example() {
	dir, err := os.MkdirTemp("", "leaf")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(dir)
	l, err := leaf.New(leaf.Config{StoreDir: dir})
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	select {
	case <-l.Ready():
	case err := <-done:
		fmt.Println(err)
		return
	}

	nc, err := nats.Connect("", nats.InProcessServer(l))
	if err != nil {
		fmt.Println(err)
		return
	}
	js, err := jetstream.New(nc)
	if err != nil {
		fmt.Println(err)
		return
	}
	if _, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "RECEIPTS", Subjects: []string{"receipt.>"}}); err != nil {
		fmt.Println(err)
		return
	}
	ack, err := js.Publish(ctx, "receipt.till-7", []byte("1 coffee"))
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(ack.Stream, ack.Sequence, "is on disk")
	nc.Close()
	stop()
	fmt.Println("stopped:", <-done)
	// Output:
	// RECEIPTS 1 is on disk
	// stopped: <nil>
}

// This example is a till that joins a hub at its first start. The hub's plan says where its sales go.
func ExampleConfig_token() {
	l, err := leaf.New(leaf.Config{
		StoreDir: os.Getenv("TILL_STORE"),
		Token:    os.Getenv("TILL_TOKEN"), // from `hub invite`
		Log:      slog.Default(),
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	select {
	case <-l.Ready():
	case err := <-done:
		fmt.Println(err)
		return
	}
	defer func() {
		stop()
		fmt.Println("stopped:", <-done)
	}()

	nc, err := nats.Connect("", nats.InProcessServer(l))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		fmt.Println(err)
		return
	}
	// At the first start, no stream takes the sale until the leaf has joined.
	_, err = js.Publish(ctx, "pos.sale", []byte("1 coffee"), jetstream.WithRetryAttempts(200))
	fmt.Println("sold:", err)
}

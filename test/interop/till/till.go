// Till reads lines such as "till1-20270301-0042 tea", and stores a sale for each.
package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func main() {
	if err := run(); err != nil {
		slog.Error("the till stops", "cause", err)
		os.Exit(1)
	}
}

func run() error {
	url := cmp.Or(os.Getenv("NATS_URL"), nats.DefaultURL)
	nc, err := nats.Connect(url, nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1), nats.IgnoreAuthErrorAbort())
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		id, item, _ := strings.Cut(lines.Text(), " ")
		if err := sell(js, id, item); err != nil {
			fmt.Println(id, "has no price")
		} else {
			fmt.Println(id, "is stored")
		}
	}
	return lines.Err()
}

// sell returns when the sale is on the edge's disk. It fails only if the item has no price.
func sell(js jetstream.JetStream, id, item string) error {
	var price jetstream.KeyValueEntry
	err := retry(func(ctx context.Context) error {
		prices, err := js.KeyValue(ctx, "PRICES")
		if err == nil {
			price, err = prices.Get(ctx, item)
		}
		return err
	})
	if err != nil {
		return err
	}
	sale, err := json.Marshal(map[string]any{"item": item, "total": json.Number(price.Value())})
	if err != nil {
		return err
	}
	return retry(func(ctx context.Context) error {
		_, err := js.Publish(ctx, "pos.sale", sale, jetstream.WithMsgID(id))
		return err
	})
}

// retry repeats a request until it succeeds, or until it is certain that a key does not exist.
func retry(request func(context.Context) error) error {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		err := request(ctx)
		cancel()
		if err == nil || errors.Is(err, jetstream.ErrKeyNotFound) || errors.Is(err, jetstream.ErrInvalidKey) {
			return err
		}
		slog.Warn("trying again", "cause", err)
		time.Sleep(time.Second)
	}
}

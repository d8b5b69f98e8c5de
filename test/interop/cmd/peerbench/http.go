package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// In the cases here a till stores one sale after the other by HTTP. nats-server takes no HTTP, so
// it gets the same sales from a NATS client, which logs in only once.

const (
	tillUser     = "till"
	tillPassword = "till-password"
	// tillHash is the hash of tillPassword, with the cost that `nats server passwd` chooses.
	tillHash = "$2a$11$eJCFlOq17ZGd/PnI2Ky6U.QCikfKhQe6o8ybWHxOIw8O4hUdwuk2G"
)

func httpBenches() []benchCase {
	return []benchCase{
		{name: "http-300B-always", syncAlways: true, http: true, tillSecret: tillPassword, run: benchHTTP(300)},
		{name: "http-24KiB-always", syncAlways: true, http: true, tillSecret: tillPassword, run: benchHTTP(24 << 10)},
		{name: "http-300B-hashed-always", syncAlways: true, http: true, tillSecret: tillHash, extra: time.Minute, run: benchHTTP(300)},
	}
}

// sellFunc stores a sale under an ID, and waits for its acknowledgement.
type sellFunc func(ctx context.Context, id string, sale []byte) error

// benchHTTP stores sales of that size.
func benchHTTP(size int) benchFunc {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		js, err := e.stream(ctx)
		if err != nil {
			return nil, 0, 0, err
		}
		sell, err := e.till()
		if err != nil {
			return nil, 0, 0, err
		}
		sales, sold := newPayloads(size), 0
		ms, timed, cpu, err := e.roundTrips(func() error {
			sale := sales.at(sold)
			sold++
			return sell(ctx, strconv.Itoa(sold), sale)
		})
		if err != nil {
			return nil, 0, 0, err
		}
		return ms, timed, cpu, expectStored(ctx, js, sold, sales)
	}
}

// till returns the way in which this server takes sales.
func (e *env) till() (sellFunc, error) {
	if e.peer == peerPetiole {
		return e.post, nil
	}
	nc, err := e.connect(nats.UserInfo(tillUser, tillPassword))
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(nc)
	return func(ctx context.Context, id string, sale []byte) error {
		_, err := js.Publish(ctx, "bench.js", sale, jetstream.WithMsgID(id))
		return err
	}, err
}

// post is the sellFunc for HTTP. The client keeps its connection if the server lets it.
func (e *env) post(ctx context.Context, id string, sale []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+e.wsAddr+"/pub/bench.js", bytes.NewReader(sale))
	if err != nil {
		return err
	}
	request.Header.Set(jetstream.MsgIDHeader, id)
	request.SetBasicAuth(tillUser, tillPassword)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("sale %s: %s: %s", id, response.Status, answer)
	}
	return err
}

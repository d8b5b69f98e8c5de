//go:build linux

package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/nats-io/nats.go/jetstream"
)

const (
	salesStream   = "SALES"
	salesSubjects = "s.*.pos.>"
	shops         = 2000
	saleBytes     = 750 // the mean size, as a stream's limits count it
)

// fill stores messages of 400 to 1,000 bytes. A tenth of the shops send refunds, and the others sales.
func fill(ctx context.Context, js jetstream.JetStream, megabytes int) error {
	const window = 4000
	source := rand.NewChaCha8([32]byte{})
	r, noise := rand.New(source), make([]byte, 1<<20)
	_, _ = source.Read(noise) // never fails
	subjects := make([]string, shops)
	for i := range subjects {
		subjects[i] = fmt.Sprintf("s.shop%d.pos.sale", i)
		if i%10 == 0 {
			subjects[i] = fmt.Sprintf("s.shop%d.pos.refund", i)
		}
	}
	var err error
	for left := int64(megabytes) * megabyte / saleBytes; left > 0 && err == nil; left-- {
		subject, data := subjects[r.IntN(shops)], noise[r.IntN(len(noise)-1000):][:400+r.IntN(600)]
		if left%window == 1 {
			_, err = js.Publish(ctx, subject, data)
		} else {
			err = js.Conn().Publish(subject, data)
		}
	}
	return err
}

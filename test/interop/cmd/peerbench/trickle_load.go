package main

import (
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/base/samples"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/faults/rig"
)

// readSales returns the rows of CSV files as JSON objects, or the sample sales if path is empty.
func readSales(path string) (sales [][]byte, _ error) {
	if path == "" {
		for _, r := range samples.Sales() {
			sales = append(sales, r.Data)
		}
		return sales, nil
	}
	rows, err := rig.ReadRows(path)
	var names []string
	for _, r := range rows {
		fields, _ := csv.NewReader(strings.NewReader(string(r.Data))).Read() // a bad row has too few fields
		if names == nil {
			names = fields
		} else if len(fields) == len(names) {
			for i := range fields {
				fields[i] = fmt.Sprintf("%q: %q", names[i], fields[i])
			}
			sales = append(sales, []byte("{"+strings.Join(fields, ", ")+"}"))
		}
	}
	if err == nil && sales == nil {
		err = fmt.Errorf("%s has no sales: give -csv a file with a header and rows", path)
	}
	return sales, err
}

// message returns message i: a sale, or a reading of one of ten machines.
func (s *trickleSite) message(i int) (topic string, data []byte) {
	if s.sale {
		return "pos/sale", s.sales[i%len(s.sales)]
	}
	noise := rand.New(rand.NewPCG(1, uint64(i))).NormFloat64()
	temp := 80 + 12*math.Sin(float64(i%10)+float64(i)/3000) + noise
	return fmt.Sprint("plant/line1/m", i%10), fmt.Appendf(nil, `{"ts":%d,"temp":%.2f,"unit":"C","quality":"good"}`, time.Now().UnixMilli(), temp)
}

// publish sends the next n messages, and waits for their acknowledgements, if they get any.
func (s *trickleSite) publish(ctx context.Context, n int) (err error) {
	var out []byte
	for i := 0; i < n && err == nil; i++ {
		topic, data := s.message(s.sent)
		if s.sent++; s.sensor == nil {
			_, err = s.till.Publish(ctx, strings.ReplaceAll(topic, "/", "."), data, jetstream.WithMsgID(fmt.Sprint("till-1-", s.sent)))
		} else {
			out = append(out, mqtttest.Message{Topic: topic, QoS: s.qos, ID: uint16(s.sent%math.MaxUint16 + 1), Payload: string(data)}.Encode(packet.V311)...)
		}
	}
	if out != nil {
		if _, err = s.sensor.Write(out); err == nil {
			_, err = io.CopyN(io.Discard, s.sensor.in, int64(4*n*int(s.qos)))
		}
	}
	return err
}

// age hurries an aged cell through hours of its trickle, until the edge has made checkpoints and its
// log writes to a recycled segment. A checkpoint within the measured minutes would charge them for
// hours of messages, so each message is charged its share instead.
func (s *trickleSite) age(ctx context.Context) error {
	if !s.aged {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	var trimmed []os.FileInfo // the segments that checkpoints have freed for reuse
	for recycled := false; !recycled; {
		if err := errors.Join(s.publish(ctx, 2500), rig.Pause(ctx, time.Second/10)); err != nil {
			return fmt.Errorf("no recycled segment after %d messages: %w", s.sent, err)
		}
		trimmed = append(trimmed, s.logFiles("0*.spare")...)
		for _, live := range s.logFiles("*.wal") {
			recycled = recycled || slices.ContainsFunc(trimmed, func(f os.FileInfo) bool { return os.SameFile(f, live) })
		}
	}
	var status struct {
		JetStream struct {
			Written struct {
				Files float64 `json:"files"`
			} `json:"written"`
		} `json:"jetstream"`
	}
	out, err := s.edge.command(ctx, "status", "--json")
	if err := errors.Join(err, json.Unmarshal([]byte(out), &status)); err != nil {
		return err
	}
	if s.checkpointShare = status.JetStream.Written.Files / float64(s.sent); s.checkpointShare == 0 {
		return errors.New("the edge's status shows no checkpoint")
	}
	s.metrics = []metric{
		{"checkpoints' share of the disk", "B/msg", "less", s.checkpointShare},
		{"recycled segment after", "msgs", "", float64(s.sent)},
	}
	return s.awaitHub(ctx)
}

// logFiles returns the files of the edge's log that match a valid pattern.
func (s *trickleSite) logFiles(pattern string) (files []os.FileInfo) {
	names, _ := filepath.Glob(filepath.Join(s.disk.MountPoint, "js", "wal", pattern))
	for _, name := range names {
		if f, err := os.Stat(name); err == nil { // the log may have renamed it
			files = append(files, f)
		}
	}
	return files
}

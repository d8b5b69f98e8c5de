package natsformat

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"path"
	"strings"
	"time"
)

// The names in a stream's directory. A snapshot of version 1 has the same.
const (
	metaFile     = "meta.inf"
	sumFile      = "meta.sum"
	keyFile      = "meta.key"
	messagesDir  = "msgs"
	indexFile    = "index.db"
	consumersDir = "obs"
	stateFile    = "o.dat"
)

// streamConfig is the part of a stream's configuration that the readers need.
type streamConfig struct {
	Name          string `json:"name"`
	FirstSeq      uint64 `json:"first_seq"`
	MaxMsgs       int64  `json:"max_msgs"`
	MaxBytes      int64  `json:"max_bytes"`
	MaxPerSubject int64  `json:"max_msgs_per_subject"`
}

// parseMeta splits a meta.inf into the configuration and the time of creation.
func parseMeta(meta []byte) (config json.RawMessage, created time.Time, err error) {
	// A map keeps "Name", which only the file has, apart from the configuration's "name".
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(meta, &fields); err != nil || fields == nil {
		return nil, created, errors.New("it is not a JSON object")
	}
	if raw, ok := fields["Created"]; ok && json.Unmarshal(raw, &created) != nil {
		return nil, created, errors.New("its time of creation is invalid")
	}
	delete(fields, "Created")
	delete(fields, "Name")
	config, err = json.Marshal(fields)
	return config, created, err
}

// checkMeta compares a meta.inf with its meta.sum.
func checkMeta(owner string, meta, sum []byte) error {
	h := newChecksum(owner)
	h.Write(meta)
	if hex.EncodeToString(h.Sum(nil)) != string(sum) {
		return fmt.Errorf("%w %s", errChecksum, sumFile)
	}
	return nil
}

// setMeta takes the stream's meta.inf and meta.sum.
func (s *StreamReader) setMeta(meta, sum []byte) (err error) {
	if s.stream.Config, s.stream.Created, err = parseMeta(meta); err != nil {
		return err
	}
	if json.Unmarshal(s.stream.Config, &s.config) != nil || s.config.Name == "" {
		return errors.New("it is not the configuration of a stream")
	}
	return checkMeta(s.config.Name, meta, sum)
}

// parseConsumer takes a consumer's meta.inf and meta.sum.
func parseConsumer(stream, name string, meta, sum []byte) (c Consumer, err error) {
	if err := checkMeta(stream+"/"+name, meta, sum); err != nil {
		return c, err
	}
	c.Name = name
	c.Config, c.Created, err = parseMeta(meta)
	return c, err
}

// parseConsumerState decodes an o.dat. The file has no checksum. It is empty until the consumer has a position.
func parseConsumerState(r io.ByteReader, budget *consumerBudget) (s ConsumerState, _ error) {
	const magic, version = 22, 2
	first, err := r.ReadByte()
	if errors.Is(err, io.EOF) {
		return s, nil
	}
	n := numbers{r: r, err: err}
	if n.uint() != version || first != magic {
		return s, errors.New("it is not a consumer's state from nats-server 2.10 to 2.15")
	}
	s.AckFloor = Position{Consumer: n.uint(), Stream: n.uint()}
	s.Delivered = Position{Consumer: n.uint(), Stream: n.uint()}
	// Sequences are relative to the floor, and may have wrapped around. Times are seconds before a base.
	if count := n.uint(); count > 0 {
		if err := budget.takeEntries(count); err != nil {
			return s, err
		}
		for base := n.int(); count > 0 && n.err == nil; count-- {
			seq := s.AckFloor.Stream + n.uint()
			putEntry(budget, &s.Pending, seq, Pending{Sequence: s.AckFloor.Consumer + n.uint(), Timestamp: (base - n.int()) * int64(time.Second)})
		}
	}
	if count := n.uint(); count > 0 {
		if err := budget.takeEntries(count); err != nil {
			return s, err
		}
		for ; count > 0 && n.err == nil; count-- {
			seq := s.AckFloor.Stream + n.uint()
			putEntry(budget, &s.Redelivered, seq, n.uint())
		}
	}
	return s, n.err
}

const consumerOverhead = 512

// consumerBudget counts the memory that a stream's consumers take, and refuses a name that comes twice.
type consumerBudget struct {
	detail Detail
	used   uint64
	names  map[[16]byte]bool // by their hashes, because a name may be long
}

// add counts a consumer without its state, which takeEntries must have counted.
func (b *consumerBudget) add(c *Consumer) error {
	if c.Name == "" || len(c.Name) > 255 || strings.ContainsAny(c.Name, " \t\r\n\f.*>/\\") {
		return errors.New("the consumer's name is invalid")
	}
	sum := sha256.Sum256([]byte(c.Name))
	name := [16]byte(sum[:])
	if b.names[name] {
		return errors.New("the consumer exists twice")
	}
	if b.names == nil {
		b.names = map[[16]byte]bool{}
	}
	b.names[name] = true
	return b.take(consumerOverhead + uint64(len(c.Config)))
}

// takeEntries counts pending or redelivered messages.
func (b *consumerBudget) takeEntries(n uint64) error { return b.take(min(n, maxConsumers) * 64) }

// putEntry keeps a pending or redelivered message, unless only the outline is wanted.
func putEntry[T any](b *consumerBudget, into *map[uint64]T, seq uint64, v T) {
	if b.detail == Outline {
		return
	}
	if *into == nil {
		*into = map[uint64]T{}
	}
	(*into)[seq] = v
}

func (b *consumerBudget) take(bytes uint64) error {
	b.used += bytes
	if b.used > maxConsumers {
		return fmt.Errorf("the stream's consumers and their unacknowledged messages need more than %d MiB", maxConsumers>>20)
	}
	return nil
}

// parseStored takes the files of a consumer. dir is their directory.
func (b *consumerBudget) parseStored(stream, dir string, meta, sum []byte, state io.ByteReader) (*Consumer, error) {
	c, err := parseConsumer(stream, path.Base(dir), meta, sum)
	if err != nil {
		return nil, inFile(path.Join(dir, metaFile), err)
	}
	if c.State, err = parseConsumerState(state, b); err != nil {
		return nil, inFile(path.Join(dir, stateFile), err)
	}
	return &c, inFile(path.Join(dir, metaFile), b.add(&c))
}

// fit moves a consumer back to the stream's last sequence. A busy server saves a consumer later than the
// messages. Such a consumer would skip new messages, which get those sequences again.
func (s *ConsumerState) fit(last uint64) {
	s.Delivered.Stream, s.AckFloor.Stream = min(s.Delivered.Stream, last), min(s.AckFloor.Stream, last)
	maps.DeleteFunc(s.Pending, func(seq uint64, _ Pending) bool { return seq == 0 || seq > last })
	maps.DeleteFunc(s.Redelivered, func(seq, count uint64) bool { return seq == 0 || seq > last || count == 0 })
}

// consumerWalk calls each for one consumer after another, until it returns false.
type consumerWalk func(budget *consumerBudget, each func(*Consumer) bool) error

// fitted returns the consumers of a stream whose last sequence is last.
func (walk consumerWalk) fitted(detail Detail, last uint64) iter.Seq2[*Consumer, error] {
	return func(yield func(*Consumer, error) bool) {
		if err := walk(&consumerBudget{detail: detail}, func(c *Consumer) bool {
			c.State.fit(last)
			return yield(c, nil)
		}); err != nil {
			yield(nil, err)
		}
	}
}

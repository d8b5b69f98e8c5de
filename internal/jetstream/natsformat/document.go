package natsformat

import (
	"encoding/json"
	"errors"
	"io"
	"strconv"
)

var errDocument = errors.New("it is not the expected JSON document")

// document reads JSON one value at a time, and never holds more than that value.
type document struct {
	r    io.Reader
	left int // bytes that the decoder may still read for the current value
	json *json.Decoder
}

const (
	readAhead = 16 << 10
	// maxField limits a key, a number or a small object.
	maxField = 4 << 10
)

func newDocument(r io.Reader) *document {
	d := &document{r: r}
	d.json = json.NewDecoder(d)
	return d
}

func (d *document) Read(p []byte) (int, error) {
	if d.left <= 0 {
		return 0, errDocument
	}
	n, err := d.r.Read(p[:min(len(p), readAhead)])
	d.left -= n
	return n, err
}

func (d *document) token() (json.Token, error) {
	d.left = maxField
	return d.json.Token()
}

// value decodes the next value. It may refuse one that has more than limit bytes.
func (d *document) value(v any, limit int) error {
	d.left = limit + maxField
	if d.json.Decode(v) != nil {
		return errDocument
	}
	return nil
}

// object calls field for each key of the next value, which may be null. field must read the key's value.
func (d *document) object(field func(key string) error) error {
	t, err := d.token()
	if err == nil && t == nil {
		return nil
	}
	if t != json.Delim('{') {
		return errDocument
	}
	for {
		t, _ = d.token() // t is nil after an error
		if t == json.Delim('}') {
			return nil
		}
		key, ok := t.(string)
		if !ok {
			return errDocument
		}
		if err := field(key); err != nil {
			return err
		}
	}
}

// readEntries reads a consumer's pending or redelivered messages.
func readEntries[T any](d *document, b *consumerBudget, into *map[uint64]T) error {
	var v, zero T
	return d.object(func(key string) error {
		v = zero
		seq, err := strconv.ParseUint(key, 10, 64)
		if err != nil || d.value(&v, maxField) != nil {
			return errDocument
		}
		putEntry(b, into, seq, v)
		return b.takeEntries(1)
	})
}

// parseArchived reads an [archivedConsumer].
func (b *consumerBudget) parseArchived(name string, r io.Reader) (*Consumer, error) {
	d, c, hasState := newDocument(r), &Consumer{Name: name}, false
	stateField := func(key string) error {
		switch key {
		case "delivered":
			return d.value(&c.State.Delivered, maxField)
		case "ack_floor":
			return d.value(&c.State.AckFloor, maxField)
		case "pending":
			return readEntries(d, b, &c.State.Pending)
		case "redelivered":
			return readEntries(d, b, &c.State.Redelivered)
		case "petiole":
			return d.value(&c.State.Exact, maxLists/3*4+maxField)
		}
		return d.value(new(json.RawMessage), maxConfig)
	}
	err := d.object(func(key string) error {
		switch key {
		case "config":
			return d.value(&c.Config, maxConfig)
		case "state":
			hasState = true
			return d.object(stateField)
		}
		return d.value(new(json.RawMessage), maxConfig)
	})
	if err != nil {
		return nil, err
	}
	if _, err := d.token(); !errors.Is(err, io.EOF) {
		return nil, errDocument
	}
	if !hasState || len(c.Config) == 0 || c.Config[0] != '{' || len(c.Config) > maxConfig {
		return nil, errNoConsumer
	}
	if x := c.State.Exact; x != nil {
		c.Created = timeOf(x.Created)
	}
	return c, b.add(c)
}

package storetest

import (
	"bytes"

	"petiole/storage"
	"petiole/storage/stamp"
)

// Stamp adds an origin to a message's header, as a stamp. The origin depends on the message's time.
func Stamp(m storage.Message) storage.Message {
	lines := bytes.TrimSuffix(bytes.TrimPrefix(m.Header, []byte(stamp.FirstLine)), []byte("\r\n"))
	stamp.NewStamper("york", "POS").Stamp(&m, lines, uint64(m.Time)/7, m.Time-m.Time%3, 1)
	return m
}

// Text returns the message as a store's readers get it.
func Text(m storage.Message) storage.Message {
	if m.Stamped {
		new(stamp.Expander).Expand(&m)
	}
	return m
}

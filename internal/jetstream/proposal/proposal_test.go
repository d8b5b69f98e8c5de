package proposal

import (
	"bytes"
	"testing"
)

func TestTagsKeepTheirReplies(t *testing.T) {
	var tags []*Publish
	for n := range 3 * blockTags {
		tags = append(tags, NewPublish(nil, bytes.Repeat([]byte{byte(n)}, n)))
	}
	for n, p := range tags {
		if !bytes.Equal(p.Reply, bytes.Repeat([]byte{byte(n)}, n)) {
			t.Fatalf("tag %d has the reply %v", n, p.Reply)
		}
	}
}

func TestTagOfRequestIsNotAllocated(t *testing.T) {
	reply := []byte("_INBOX.0123456789abcdefghijkl.01234567") // a reply subject of the form that nats.go's Request uses
	if n := testing.AllocsPerRun(1000, func() { NewPublish(nil, reply) }); n > 0 {
		t.Errorf("%v allocations for a reply of %d bytes", n, len(reply))
	}
}

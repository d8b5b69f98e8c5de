package jetstream

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"os"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/stream"
	"petiole/internal/testkit/testwait"
)

// ingestOne stores one batch from an edge's export in the stream s. The batch has the sequences
// from first to through, and continues from the export's current position.
func ingestOne(t *testing.T, n *node, s *Stream, edge string, uid [16]byte, first, through uint64) (command.Position, error) {
	t.Helper()
	in := &command.Ingest{Edge: edge, UID: uid, Incarnation: 1, Base: 1, First: first, Through: through}
	if pos, ok := s.Position(edge, uid); ok {
		in.PrevChain = pos.Chain
	} else {
		in.PrevChain = exportdata.Seed(uid, 1, 1)
	}
	in.Chain = [16]byte{byte(through)}
	for seq := first; seq <= through; seq++ {
		in.Msgs = append(in.Msgs, command.IngestMsg{Seq: seq, Subject: "s", Data: fmt.Append(nil, seq)})
	}
	type answer struct {
		pos command.Position
		err error
	}
	ch := make(chan answer, 1)
	s.Ingest(in, func(p command.Position, err error) { ch <- answer{p, err} })
	n.e.Kick()
	a := <-ch
	return a.pos, a.err
}

// If a hub stream's record of how far it has stored an edge's export is damaged, the edge still
// does not resend messages that the stream has.
func TestDamagedPosition(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	s := must(n.e.EnsureStream(api.StreamConfig{Name: "PLANT", Metadata: map[string]string{MetaIngest: "true"}}))
	uid := [16]byte{7}
	must(ingestOne(t, n, s, "EDGE", uid, 1, 3))
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	must(ingestOne(t, n, s, "EDGE", uid, 4, 6))
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	path := n.e.dir.StoreFile(s.replica.Group)
	must(ingestOne(t, n, s, "EDGE", uid, 7, 8)) // these messages are only in the log, not in the stream's file
	n.crash()
	b := must(os.ReadFile(path))
	key := []byte(stream.PrefixPos + "EDGE/" + hex.EncodeToString(uid[:]))
	hits := 0
	for at := 0; ; hits++ {
		i := bytes.Index(b[at:], key)
		if i < 0 {
			break
		}
		at += i + len(key)
		b[at+12] ^= 1 // flip a bit in the saved export position, which follows its key in the file
	}
	if hits == 0 {
		t.Fatal("the position is not in the file")
	}
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	for start := range 2 {
		n = startNode(t, dir)
		s, ok := n.e.Stream("PLANT")
		if !ok {
			t.Fatal("the stream does not serve")
		}
		if d := n.e.Damage(); start == 0 && (d.Repairs != 1 || d.Positions != 1) {
			t.Fatalf("%+v", d)
		}
		if pos, ok := s.Position("EDGE", uid); !ok || pos.Through != uint64(8+start) || pos.Msgs != uint64(8+start) {
			t.Fatalf("start %d: the position is %+v", start, pos)
		}
		if st := s.State(); st.Msgs != uint64(8+start) {
			t.Fatalf("start %d: %+v", start, st)
		}
		must(ingestOne(t, n, s, "EDGE", uid, uint64(9+start), uint64(9+start)))
		n.stop()
	}
}

// The backups of export positions in the meta database are removed with their stream.
func TestPositionsOfDeletedStream(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	s := must(n.e.EnsureStream(api.StreamConfig{Name: "PLANT", Metadata: map[string]string{MetaIngest: "true"}}))
	must(ingestOne(t, n, s, "EDGE", [16]byte{7}, 1, 3))
	if err := n.e.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	count := func() (k int) {
		if err := n.e.meta.ForEach("positions", "", func(string, []byte) error { k++; return nil }); err != nil {
			t.Fatal(err)
		}
		return k
	}
	if count() != 1 {
		t.Fatalf("there are %d copies", count())
	}
	if err := js.DeleteStream(testContext(t), "PLANT"); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the copy goes", func() bool { return count() == 0 })
}

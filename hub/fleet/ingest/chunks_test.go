package ingest_test

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"testing"

	"petiole/hub/fleet/ingest"
	"petiole/internal/jetstream/exportdata"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// An object stays readable in whatever order two edges send the same chunks.
func TestObjectBearsRepeatedChunks(t *testing.T) {
	type part struct {
		edge     byte
		from, to int // indexes of messages
	}
	for name, c := range map[string]struct {
		parts  []part
		offset uint64 // of the second edge's sequences
	}{
		"again":           {parts: []part{{0, 0, 4}, {1, 0, 4}}},
		"half again":      {parts: []part{{0, 0, 4}, {1, 0, 2}}},
		"the end again":   {parts: []part{{0, 0, 4}, {1, 1, 4}}},
		"overlapping":     {parts: []part{{0, 0, 2}, {1, 1, 4}}},
		"interleaved":     {parts: []part{{0, 0, 1}, {1, 0, 2}, {0, 1, 4}, {1, 2, 4}}},
		"other sequences": {parts: []part{{0, 0, 4}, {1, 0, 4}}, offset: 10},
	} {
		subtest(t, name, func(t *testing.T) {
			n := startNode(t, t.TempDir())
			targets := ingest.New(ingest.Options{Engine: n.engine})
			sum := sha256.Sum256([]byte("abc"))
			info := fmt.Sprintf(`{"name":"o","bucket":"D","nuid":"N","size":3,"chunks":3,"digest":"SHA-256=%s"}`, base64.URLEncoding.EncodeToString(sum[:]))
			var sent uint64
			for i, p := range c.parts {
				uid, run, first := exportdata.UID{p.edge}, uint64(i+1), uint64(p.from+1)+uint64(p.edge)*c.offset
				id := &auth.Identity{EdgeID: fmt.Sprint("E", p.edge), Streams: []string{"*"}}
				target, err := targets.Open(t.Context(), id, &frame.Offer{ID: 1, Stream: "OBJ_D", To: "OBJ_D", UID: uid})
				must(t, err)
				var b frame.Builder
				b.Reset(1, run, first, first, exportdata.Seed(uid, run, first))
				for k := p.from; k < p.to; k++ {
					if sent++; k < 3 {
						b.Msg(1, "$O.D.C.N", nil, []byte{"abc"[k]})
					} else {
						b.Msg(1, "$O.D.M.bw==", []byte("NATS/1.0\r\nNats-Rollup: sub\r\n\r\n"), []byte(info))
					}
				}
				take(t, target, &b)
			}
			store, err := connect(t, n).ObjectStore(t.Context(), "D")
			must(t, err)
			if got, err := store.GetString(t.Context(), "o"); got != "abc" || err != nil {
				t.Errorf("%q, %v", got, err)
			}
			st, _ := n.engine.Stream("OBJ_D")
			var stored uint64
			for _, p := range st.Positions() {
				stored += p.Msgs
			}
			if stored != sent || st.State().Last != sent {
				t.Errorf("%d of %d messages count as stored, in %d sequences", stored, sent, st.State().Last)
			}
		})
	}
}

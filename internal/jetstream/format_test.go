package jetstream

import (
	"bytes"
	"os"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/formats"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/unpack"
	"petiole/storage/metadb"
)

// exportOne stores the first message of an edge in a stream, and returns that stream's file after a checkpoint.
func (r *backupRig) exportOne(name, edge string) (file []byte) {
	s := must2(r.e.Stream(name))
	in := &command.Ingest{Edge: edge, Incarnation: 1, Base: 1, First: 1, Through: 1, Annotation: command.Annotation{Edge: edge, Stream: "POS"}}
	in.PrevChain, in.Msgs = exportdata.Seed(in.UID, 1, 1), []command.IngestMsg{{Seq: 1, Time: 5, Subject: "pos", Data: bytes.Repeat([]byte(edge), 200)}}
	done := make(chan error)
	s.Ingest(in, func(_ command.Position, err error) { go func() { done <- err }() })
	r.e.Kick()
	must(0, <-done)
	must(0, r.e.Checkpoint())
	if got, want := must(s.replica.Store.Load(s.State().Last)), in.Annotation.Apply(&in.Msgs[0]); !bytes.Equal(got.Header, want.Header) {
		r.t.Errorf("the message of %s has the header %q", edge, got.Header)
	}
	return must(os.ReadFile(r.e.dir.StoreFile(s.replica.Group)))
}

// mixedCluster has a node of the predecessor until upgraded is set.
type mixedCluster struct {
	Cluster
	upgraded bool
}

func (c *mixedCluster) Upgraded() bool { return c.upgraded }

func TestStampsWaitForTheUpgrade(t *testing.T) {
	cluster := &mixedCluster{}
	for name, c := range map[string]struct {
		start   func(*Options)
		upgrade func(*Engine)
	}{
		"on trial": {onTrial(formats.Version{Store: metadb.Oldest, Rules: formats.Current().Rules}), func(e *Engine) { must(0, e.LiftLimit()) }},
		"in a cluster": {func(o *Options) { o.Clustered = true }, func(e *Engine) {
			if e.joined.Store(new(Cluster(cluster))); e.keepsStamps() {
				t.Error("a mixed cluster permits stamps")
			}
			cluster.upgraded = true
			e.keepsStamps()
			e.joined.Store(nil) // the mark stays, as after a restart
		}},
	} {
		bubble.Test(t, func(t *testing.T) {
			r := newBackupRig(t, t.TempDir(), c.start)
			must(r.e.EnsureStream(api.StreamConfig{Name: "S", Metadata: map[string]string{MetaIngest: "true"}}))
			if file := r.exportOne("S", "york"); !unpack.Contains(file, []byte("Petiole-Edge: york")) || r.e.hasFormat(metadb.Stamps) {
				t.Errorf("%s: the store has the new format", name)
			}
			c.upgrade(r.e)
			if file := r.exportOne("S", "hull"); unpack.Contains(file, []byte("Petiole-Edge: hull")) || !r.e.hasFormat(metadb.Stamps) {
				t.Errorf("%s: the store keeps the old format after the upgrade", name)
			}
		})
	}
}

func TestWhichStreamsCompressTheirExports(t *testing.T) {
	marked := map[string]string{MetaIngest: "true"}
	streams := []api.StreamConfig{{Name: "EXPORTED", Metadata: marked}, {Name: "MARKED", Subjects: []string{"m"}, Metadata: marked}, {Name: "OWN"}}
	for name, c := range map[string]struct {
		setting *bool
		want    [3]bool
	}{"unset": {nil, [3]bool{true}}, "true": {new(true), [3]bool{true, true}}, "false": {new(false), [3]bool{}}} {
		bubble.Test(t, func(t *testing.T) {
			r := newBackupRig(t, t.TempDir(), func(o *Options) { o.CompressExports = c.setting })
			for i, cfg := range streams {
				must(r.e.EnsureStream(cfg))
				file, data := r.exportOne(cfg.Name, "york"), bytes.Repeat([]byte("york"), 200)
				if compressed := !bytes.Contains(file, data); compressed != c.want[i] || !unpack.Contains(file, data) {
					t.Errorf("with the setting %s, %s is compressed: %v", name, cfg.Name, compressed)
				}
			}
		})
	}
}

package storagetool

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path"
	"path/filepath"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
)

// natsStore is the directory "jetstream" of a nats-server.
type natsStore struct {
	root    string
	files   fs.FS
	streams []natsformat.Location
	// fingerprint shows whether a server writes to the store. nats-server holds no lock that would.
	fingerprint [sha256.Size]byte
}

func openNATSStore(dir string) (*natsStore, error) {
	if !isDir(dir) {
		return nil, fmt.Errorf("%s is not a directory that can be read; %w: pass the store_dir of nats-server", dir, ErrNotImported)
	}
	// nats-server adds "jetstream" to its store_dir, which may itself have that name. So may an account.
	root, err := realPath(dir)
	if inner := filepath.Join(root, "jetstream"); isDir(inner) && !isDir(filepath.Join(inner, "streams")) {
		root, err = realPath(inner)
	}
	s := &natsStore{root: root, files: os.DirFS(root)}
	if err == nil {
		s.streams, s.fingerprint, err = s.list()
	}
	if err != nil {
		return nil, s.unreadable(err)
	}
	if len(s.streams) == 0 {
		return nil, fmt.Errorf("%s has no streams of nats-server; %w: pass its store_dir", dir, ErrNotImported)
	}
	return s, nil
}

// HasNATSStreams reports whether dir is the store_dir of a nats-server that has streams.
func HasNATSStreams(dir string) bool {
	found, _ := fs.Glob(os.DirFS(dir), "jetstream/*/streams/*/meta.inf") // the pattern is valid
	return len(found) > 0
}

// list returns the streams, and a hash of their files' names, sizes and times.
func (s *natsStore) list() (streams []natsformat.Location, sum [sha256.Size]byte, err error) {
	if streams, err = natsformat.ListStreams(s.files); err != nil {
		return nil, sum, err
	}
	h := sha256.New()
	for _, at := range streams {
		// Ignore errors here: the readers report those that matter, and a file that vanishes changes the hash.
		_ = fs.WalkDir(s.files, at.Dir, func(name string, _ fs.DirEntry, _ error) error {
			if fi, err := fs.Stat(s.files, name); err == nil {
				fmt.Fprintln(h, name, fi.Size(), fi.ModTime().UnixNano())
			}
			return nil
		})
	}
	return streams, [sha256.Size]byte(h.Sum(nil)), nil
}

func (s *natsStore) checkUnchanged() error {
	if _, sum, err := s.list(); err != nil || sum != s.fingerprint {
		return fmt.Errorf("%s has changed during the import; %w: stop nats-server, and import again", s.root, ErrNotImported)
	}
	return nil
}

// clustered reports whether the store has Raft's files, which are in the directory of the system account.
func (s *natsStore) clustered() bool {
	found, _ := fs.Glob(s.files, "*/_js_/_meta_") // the pattern is valid
	return len(found) > 0
}

// unreadable adds the full path and the remedy to a reader's error.
func (s *natsStore) unreadable(err error) error {
	if s.streams != nil {
		if changed := s.checkUnchanged(); changed != nil {
			return changed
		}
	}
	var file string // such as ACCOUNT/streams/STREAM/obs/CONSUMER/o.dat
	if e, ok := errors.AsType[*natsformat.Error](err); ok {
		file, err = e.File, e.Err
	}
	name, parts := filepath.Join(s.root, filepath.FromSlash(file)), strings.Split(file, "/")
	remedy := "start nats-server on a copy of the store, which repairs it and logs what is lost, then stop it and import the copy"
	switch {
	case errors.Is(err, natsformat.ErrEncrypted):
		remedy = "move its streams with `nats stream backup` and `nats stream restore`"
	case errors.Is(err, errTornBatch):
		remedy = "start nats-server, which completes the batch, stop it with SIGTERM, and import again"
	case errors.Is(err, fs.ErrPermission):
		remedy = "run the import as a user who may read that file"
	// nats-server ignores the following files when they are damaged, and so does not repair them.
	case len(parts) == 6 && parts[3] == "obs":
		remedy = "move this consumer's directory out of the store, import again, and create the consumer again if it is needed"
	case path.Base(file) == "sources.db", path.Base(file) == "sched.db":
		remedy = "move this index out of the store, and import again"
	case len(parts) == 4 && errors.Is(err, fs.ErrNotExist) && strings.HasPrefix(parts[3], "meta."):
		remedy = "nats-server does not serve this stream either; move its directory out of the store, and import again"
	}
	return fmt.Errorf("%q: %w; %w: %s", name, err, ErrNotImported, remedy)
}

// domain returns the JetStream domain that nats-server had, as the consumers of its mirrors and sources
// show. Their names depend on it. Without such a consumer, it returns assumed.
func (s *natsStore) domain(assumed string) string {
	found := assumed
	for _, at := range s.streams {
		// Ignore errors here: the import reports them when it reaches the stream.
		cfg, err := s.config(at)
		if err != nil {
			continue
		}
		for _, src := range cfg.Origins() {
			if src.External != nil || !requests.ValidName(src.Name) {
				continue
			}
			for c, err := range natsformat.ReadConsumers(s.files, path.Join(path.Dir(at.Dir), src.Name)) {
				var saved struct{ Metadata map[string]string }
				if err != nil || json.Unmarshal(c.Config, &saved) != nil { // the import of that stream reports it
					continue
				}
				domain := cmp.Or(saved.Metadata["_nats.src.domain"], saved.Metadata["_nats.mirror.domain"])
				if c.Name != origin.NATSConsumerName(cfg, src, at.Account, domain) {
					continue
				}
				found = domain
				if domain == assumed { // others may belong to a leaf node's stream of the same name
					return domain
				}
			}
		}
	}
	return found
}

func (s *natsStore) config(at natsformat.Location) (*api.StreamConfig, error) {
	raw, err := natsformat.ReadConfig(s.files, at.Dir)
	if err != nil {
		return nil, s.unreadable(err)
	}
	cfg, err := requests.RestoredConfig(raw)
	if err != nil {
		return nil, fmt.Errorf("%q: %w; %w: change or delete the stream with nats-server, and import again", filepath.Join(s.root, filepath.FromSlash(at.Dir), "meta.inf"), err, ErrNotImported)
	}
	cfg.Replicas, cfg.Placement = 1, nil
	return cfg, nil
}

// natsStream reads one stream of a natsStore as a stream of a single server, and reports its progress.
// It leaves out the messages and the consumers that the engine would refuse.
type natsStream struct {
	*natsformat.StreamReader
	store   *natsStore
	dir     string
	config  *api.StreamConfig
	batches string // the directory of the staged batches, in store.files
	failed  error  // the reader's error

	consumers int             // the number that are to be imported, with the skipped ones
	skipped   Counts          // Last is unused
	reasons   []error         // of the first maxReasons skipped messages, and of all skipped consumers
	left      map[string]bool // the names of the consumers that are left out

	newest  int64  // the highest timestamp so far
	redated uint64 // the messages that are older than an earlier one
	inBatch uint64 // the latest message's sequence, if that is part of an atomic batch and not its last

	report     func(ImportProgress)
	progress   ImportProgress
	unreported uint64 // bytes since the last report
}

const maxReasons = 20

func (s *natsStore) open(at natsformat.Location) (*natsStream, error) {
	r, err := natsformat.OpenStream(s.files, at.Dir)
	if err != nil {
		return nil, s.unreadable(err)
	}
	n := &natsStream{StreamReader: r, store: s, dir: filepath.Join(s.root, filepath.FromSlash(at.Dir)), batches: path.Join(at.Dir, "batches"), left: map[string]bool{}}
	if n.config, err = s.config(at); err != nil {
		r.Close()
		return nil, err
	}
	return n, nil
}

// checkConsumers finds the consumers that are left out.
func (n *natsStream) checkConsumers() error {
	checked := requests.RestoredConsumers{Stream: n.config}
	for c, err := range n.StreamReader.Consumers(natsformat.Outline) {
		if err != nil {
			return n.store.unreadable(err)
		}
		cfg, err := checked.Add(c)
		if err != nil {
			n.skipped.Consumers++
			n.reasons, n.left[c.Name] = append(n.reasons, err), true
		}
		if cfg != nil || err != nil {
			n.consumers++
		}
	}
	return nil
}

func (n *natsStream) Consumers(detail natsformat.Detail) iter.Seq2[*natsformat.Consumer, error] {
	return func(yield func(*natsformat.Consumer, error) bool) {
		for c, err := range n.StreamReader.Consumers(detail) {
			n.failed = cmp.Or(n.failed, err)
			if (err != nil || !n.left[c.Name]) && !yield(c, err) {
				return
			}
		}
	}
}

func (n *natsStream) Next() (*natsformat.Message, error) {
	for {
		m, err := n.StreamReader.Next()
		if errors.Is(err, io.EOF) && n.tornBatch() {
			err = &natsformat.Error{File: n.batches, Err: errTornBatch}
		}
		if err != nil {
			if !errors.Is(err, io.EOF) {
				n.failed = err
			}
			return nil, err
		}
		n.noteBatch(m)
		n.progress.Messages++
		n.unreported += m.Size()
		if n.unreported >= 1<<20 {
			n.reportProgress()
		}
		if err = requests.CheckRestoredMessage(m); err == nil {
			n.noteTime(m)
			return m, nil
		}
		n.skipped.Messages++
		if n.skipped.Messages <= maxReasons {
			n.reasons = append(n.reasons, err)
		}
	}
}

func (n *natsStream) noteTime(m *natsformat.Message) {
	if m.Time < n.newest {
		n.redated++
	}
	n.newest = max(n.newest, m.Time)
}

func (n *natsStream) noteBatch(m *natsformat.Message) {
	_, batched := wire.HeaderValue(m.Header, stream.HeaderBatchID)
	n.inBatch = 0
	if _, commits := wire.HeaderValue(m.Header, "Nats-Batch-Commit"); batched && !commits {
		n.inBatch = m.Sequence
	}
}

var errTornBatch = errors.New("nats-server was killed while it stored an atomic batch")

// tornBatch reports whether the stream ends within an atomic batch. nats-server keeps a batch in a
// directory of its own until it has stored all of it, and completes it at its next start.
func (n *natsStream) tornBatch() bool {
	if n.inBatch == 0 || n.inBatch != n.Stream().State.LastSeq {
		return false
	}
	staged, _ := fs.ReadDir(n.store.files, n.batches) // without them, nats-server could not complete it either
	return len(staged) > 0
}

func (n *natsStream) reportProgress() {
	n.unreported = 0
	n.progress.Expected = n.Stream().State.Messages
	if n.report != nil {
		n.report(n.progress)
	}
}

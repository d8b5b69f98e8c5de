package storagetool

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/backup"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// ErrNotImported says that the store of nats-server is the reason why an import has failed.
var ErrNotImported = errors.New("nothing has been imported")

// InvalidError names what nats-server holds, and the engine cannot. It matches [ErrNotImported].
type InvalidError struct{ Entries []string }

func (e *InvalidError) Error() string {
	text := e.Entries[0]
	if len(e.Entries) > 1 {
		text += ", and there is more that cannot be imported"
	}
	return fmt.Sprintf("%s; %v: delete such entries with nats-server, or leave them out with --skip-invalid", text, ErrNotImported)
}

func (e *InvalidError) Unwrap() error { return ErrNotImported }

// ImportOptions configures [ImportNATS].
type ImportOptions struct {
	// Domain is the JetStream domain of the server that will use the store.
	Domain string
	// SkipInvalid leaves out the messages and the consumers that the engine cannot hold. Without it they end the import.
	SkipInvalid bool
	// Progress, if set, is called before each stream and for each megabyte of its messages.
	Progress func(ImportProgress)
	// Verifying, if set, is called when all streams are copied. Its result follows their verification.
	Verifying func() Progress
}

// ImportProgress says how far an import is.
type ImportProgress struct {
	Account, Stream string
	Number, Streams int // the stream's place among all, from 1
	// Expected is an estimate of the stream's messages, and 0 if there is none.
	Messages, Expected uint64
}

// Counts describes a stream.
type Counts struct {
	Messages  uint64 `json:"messages"`
	Last      uint64 `json:"last"`
	Consumers int    `json:"consumers"`
}

// Imported compares a stream in the store of nats-server with the stream in the new store.
type Imported struct {
	Account string `json:"account"`
	Stream  string `json:"stream"`
	Found   Counts `json:"found"`
	Stored  Counts `json:"stored"`

	skipped Counts
	limited bool // limits or TTLs can remove messages during the import
}

// ImportReport is the result of an import.
type ImportReport struct {
	StoreDir string     `json:"store_dir"`
	Streams  []Imported `json:"streams"`
	Notes    []string   `json:"notes"`
	// Skipped names the messages and the consumers that are left out.
	Skipped []string `json:"skipped,omitempty"`
}

// ImportNATS copies the streams of a stopped nats-server into the store in dir. from is the server's store_dir,
// or the directory "jetstream" in it, and is only read. dir must not exist, be empty, or be a store without
// streams. The new store is built aside, verified and compared, so an error leaves dir unchanged.
func ImportNATS(ctx context.Context, from, dir string, o ImportOptions) (*ImportReport, error) {
	source, err := openNATSStore(from)
	if err != nil {
		return nil, err
	}
	dir, err = realPath(dir)
	report := &ImportReport{StoreDir: dir, Streams: []Imported{}, Notes: []string{}}
	fill := func(tmp string) error {
		if err := load(ctx, source, tmp, report, o); err != nil {
			return explainFullDisk(err)
		}
		if len(report.Skipped) > 0 && !o.SkipInvalid {
			return &InvalidError{report.Skipped}
		}
		var progress Progress
		if o.Verifying != nil {
			progress = o.Verifying()
		}
		if err := report.compare(tmp, progress); err != nil {
			return err
		}
		return errors.Join(ctx.Err(), source.checkUnchanged())
	}
	switch {
	case err != nil:
	case inside(dir, source.root) || inside(source.root, dir):
		err = fmt.Errorf("%w: the new store and that of nats-server overlap; choose another store_dir, or rename nats-server's directory first", ErrExists)
	default:
		if err = refill(dir, fill); errors.Is(err, ErrNoStore) {
			err = importAnew(dir, fill)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("import into %s: %w", dir, err)
	}
	return report, nil
}

// importAnew is createStore, but also accepts the directory of an edge that has joined a hub and never run.
func importAnew(dir string, fill func(tmp string) error) error {
	if _, err := os.Stat(filepath.Join(dir, "device.nk")); err == nil {
		return addStore(dir, fill)
	}
	return createStore(dir, fill)
}

// diskIsFull reports whether an import's engine has run out of disk space. It has no quotas, which
// would give the same API errors.
func diskIsFull(err error) bool {
	return vfs.IsNoSpace(err) || errors.Is(err, wal.ErrNoSpace) ||
		errors.Is(err, api.ErrStorageResourcesExceeded) || errors.Is(err, api.ErrInsufficientResources)
}

// explainFullDisk replaces the engine's errors for a full disk, which are meant for a running server.
func explainFullDisk(err error) error {
	if !diskIsFull(err) {
		return err
	}
	return fmt.Errorf("%w: make room for a copy of all streams, and import again", syscall.ENOSPC)
}

// inside reports whether the absolute path name is the existing directory dir, or below it.
func inside(name, dir string) bool {
	outer, err := os.Stat(dir)
	for ; err == nil; name = filepath.Dir(name) {
		if fi, err := os.Stat(name); err == nil && os.SameFile(fi, outer) {
			return true
		}
		if name == filepath.Dir(name) {
			break
		}
	}
	return false
}

// refill is createStore for a store that a program has already used, and that may have a device's key or a hub's
// list of devices. fill works on a copy of the engine's files, which then replaces them.
func refill(dir string, fill func(tmp string) error) error {
	s, err := Open(dir)
	if err != nil {
		return err
	}
	defer s.Close() // ignore the error: Close only releases the lock
	if err := s.forChange(); err != nil {
		return err
	}
	if IsNodeStore(dir) {
		return fmt.Errorf("%w: the store belongs to a node of a cluster; import into a new directory", ErrExists)
	}
	if streams, err := s.streams(); err != nil {
		return err
	} else if len(streams) > 0 {
		return errHasStreams
	}
	work := filepath.Join(dir, filepath.Base(dir)+restoringMark+random())
	fresh, old := filepath.Join(work, "new"), filepath.Join(work, "old")
	err = errors.Join(makeFor(work, dir), makeFor(fresh, dir), makeFor(old, dir))
	if err == nil {
		err = s.copyEngineFiles(fresh)
	}
	if err == nil {
		err = fill(fresh)
	}
	if err == nil {
		err = exchange(dir, fresh, old)
	}
	if left, _ := os.ReadDir(old); err != nil && len(left) > 0 {
		return fmt.Errorf("%w; the store's former files are in %s", err, old)
	}
	return errors.Join(err, os.RemoveAll(work))
}

var errHasStreams = fmt.Errorf("%w: the store has streams; import into a new directory, or move this one away first", ErrExists)

// engineFiles are the entries of a store that an import changes, in the order of storeOrder.
var engineFiles = []string{"streams", "wal", "meta.db"}

func (s *Store) copyEngineFiles(to string) error {
	for _, name := range engineFiles {
		if fi, err := os.Lstat(s.path(name)); err == nil && fi.Mode()&fs.ModeSymlink != 0 {
			return fmt.Errorf("%w: %s is a symbolic link; import into a new directory, and make the link afterwards", ErrExists, s.path(name))
		}
	}
	w := &dirWriter{root: to, inherit: true}
	err := s.walk(func(name string, fi fs.FileInfo) error {
		top, _, _ := strings.Cut(name, "/")
		switch wanted := slices.Contains(engineFiles, top); {
		case fi.IsDir() && !wanted:
			return fs.SkipDir
		case !fi.Mode().IsRegular() || !wanted:
			return nil
		}
		f, err := os.Open(s.path(filepath.FromSlash(name)))
		if err != nil {
			return err
		}
		return errors.Join(w.add(name, fi.Size(), 0o600, fi.ModTime(), f), f.Close())
	})
	return errors.Join(err, w.close())
}

// exchange moves the engine's files from dir to old, and then from fresh to dir. An error moves them back.
func exchange(dir, fresh, old string) error {
	var done [][2]string
	move := func(name, from, to string) error {
		from, to = filepath.Join(from, name), filepath.Join(to, name)
		err := os.Rename(from, to)
		if err == nil {
			done = append(done, [2]string{from, to})
			return nil
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		for _, m := range slices.Backward(done) {
			err = errors.Join(err, os.Rename(m[1], m[0]))
		}
		return err
	}
	for _, name := range slices.Backward(engineFiles) {
		if err := move(name, dir, old); err != nil {
			return err
		}
	}
	for _, name := range engineFiles {
		if err := move(name, fresh, dir); err != nil {
			return err
		}
	}
	return vfs.OS.SyncDir(dir)
}

// maxNATSPayload is the highest max_payload of nats-server.
const maxNATSPayload = 64 << 20

// load copies all streams into the store in dir. The engine has no clients and no quotas.
func load(ctx context.Context, source *natsStore, dir string, report *ImportReport, o ImportOptions) (err error) {
	b, err := broker.New(broker.Options{JetStream: true})
	if err != nil {
		return err
	}
	accounts := map[string]jetstream.AccountLimits{}
	for _, at := range source.streams {
		accounts[at.Account] = jetstream.AccountLimits{}
	}
	options := jetstream.Options{Account: b.Account(), Dir: dir, Accounts: accounts, MaxPayload: maxNATSPayload, RestoreOnly: true}
	options.Server.Domain = source.domain(o.Domain)
	e, err := jetstream.Open(options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	if len(e.Streams())+len(e.OfflineStreams()) > 0 { // after a crash only the log may know them
		return errHasStreams
	}
	if source.clustered() {
		report.note("the store is that of a node of a cluster: it has only that node's replicas, which may be behind; each imported stream has one replica")
		report.note("consumers with mem_storage are left out, because a cluster keeps them only in memory: create them again before clients publish")
	}
	for i, at := range source.streams {
		s, err := source.open(at)
		if err != nil {
			return err
		}
		s.progress, s.report = ImportProgress{Account: at.Account, Stream: s.Name(), Number: i + 1, Streams: len(source.streams)}, o.Progress
		err = report.add(ctx, e, at.Account, s)
		s.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *ImportReport) note(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

// natsSessionStreams hold the MQTT sessions of nats-server, in a form that the engine does not use.
var natsSessionStreams = []string{"$MQTT_msgs", "$MQTT_sess", "$MQTT_qos2in", "$MQTT_out"}

// add copies one stream.
func (r *ImportReport) add(ctx context.Context, e *jetstream.Engine, account string, from *natsStream) error {
	id, cfg := accounts.StreamID{Account: account, Name: from.Name()}, from.config
	if slices.Contains(natsSessionStreams, id.Name) {
		r.note("stream %s is left out: the MQTT sessions of nats-server cannot be imported", id)
		return nil
	}
	var contents natsformat.Reader = from
	retained := &backup.MQTTReader{Reader: from}
	if id.Name == api.MQTTRetained {
		// The stream gets the configured limit with its next message.
		cfg, contents = new(mqttsession.RetainedConfig(int64(min(max(2*from.Stream().State.Bytes, mqttsession.DefaultMaxRetained), 1<<60)))), retained
	} else if err := from.checkConsumers(); err != nil {
		return err
	}
	from.reportProgress()
	s, err := e.Restore(ctx, account, cfg, from.Stream().Created, contents)
	switch refused, _ := errors.AsType[*api.Error](err); {
	case from.failed != nil:
		return from.store.unreadable(from.failed)
	case refused != nil && refused.Code < 503 && !diskIsFull(err):
		return fmt.Errorf("stream %s in %s: %w; %w: change or delete it with nats-server, and import again", id, from.dir, err, ErrNotImported)
	case err != nil:
		return fmt.Errorf("stream %s: %w", id, err)
	}
	if from.Uncertain() {
		r.note("stream %s was not stopped cleanly: messages that a limit or a purge had removed may be back; if nats-server is still running, stop it and import into a new store", id)
	}
	if cfg.Retention == api.InterestPolicy && s.NumConsumers() == 0 && from.Stream().State.Messages > 0 {
		r.note("interest stream %s has messages and no consumer, so it discards new messages: create its consumers again before clients publish", id)
	}
	if from.redated > 0 {
		r.note("stream %s: a clock was set back, and times never decrease here: %d messages get the later time of an earlier one, and no new message is dated before %s",
			id, from.redated, time.Unix(0, from.newest).UTC().Format(time.RFC3339))
	}
	for _, why := range from.reasons {
		r.Skipped = append(r.Skipped, fmt.Sprintf("stream %s: %v", id, why))
	}
	if n := from.skipped.Messages; n > maxReasons {
		r.Skipped = append(r.Skipped, fmt.Sprintf("stream %s: %d more messages have invalid subjects", id, n-maxReasons))
	}
	if n := retained.Skipped; n > 0 {
		from.skipped.Messages += n
		r.Skipped = append(r.Skipped, fmt.Sprintf("stream %s: %d retained messages have invalid flags or topics, the first on %.256q", id, n, retained.FirstSkipped))
	}
	found := from.Stream()
	r.Streams = append(r.Streams, Imported{
		Account: account, Stream: id.Name, skipped: from.skipped,
		Found:   Counts{Messages: found.State.Messages - retained.Cleared, Last: found.State.LastSeq, Consumers: from.consumers},
		Stored:  Counts{Consumers: s.NumConsumers()},
		limited: cfg.MaxMsgs > 0 || cfg.MaxBytes > 0 || cfg.MaxMsgsPer > 0 || cfg.AllowMsgTTL,
	})
	return nil
}

// compare verifies the closed store in dir, and takes the counts from its files.
func (r *ImportReport) compare(dir string, progress Progress) error {
	s, err := Open(dir)
	if err != nil {
		return err
	}
	defer s.Close() // ignore the error: Close only releases the lock
	s.Progress = progress
	verified, err := s.Verify()
	if err != nil {
		return err
	}
	if len(verified.Damage) > 0 {
		return fmt.Errorf("the new store is damaged, check the disk: %s", verified.Damage[0].Problem)
	}
	stat, err := s.Stat()
	if err != nil {
		return err
	}
	stored := map[string]StreamStat{}
	for _, st := range stat.Streams {
		stored[st.Name] = st
	}
	for i := range r.Streams {
		c := &r.Streams[i]
		id := accounts.StreamID{Account: c.Account, Name: c.Stream}
		st, exists := stored[id.String()]
		c.Stored.Messages, c.Stored.Last = st.Messages, st.Last
		want := c.Found
		want.Messages, want.Consumers = want.Messages-c.skipped.Messages, want.Consumers-c.skipped.Consumers
		if c.limited && st.Messages < want.Messages {
			r.note("stream %s: its limits or TTLs removed %d of the messages", id, want.Messages-st.Messages)
			want.Messages = st.Messages
		}
		if !exists || c.Stored != want {
			return fmt.Errorf("stream %s differs: found %+v, stored %+v; %w", id, c.Found, c.Stored, ErrNotImported)
		}
	}
	return nil
}

package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"petiole/internal/accounts"
	"petiole/internal/jetstream/api"
	"petiole/internal/subject"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/msgstore"
)

// ErrNotMoved says that an account cannot have the streams of another, all of which have
// stayed where they were.
var ErrNotMoved = errors.New("nothing has been moved")

// MoveStreams hands the streams of one account over to another one, or only the stream of
// that name, in the store directory of a program that has been stopped cleanly. It returns
// the names of the streams.
func MoveStreams(dir, from, to, stream string) (names []string, err error) {
	meta, err := metadb.Open(filepath.Join(dir, "meta.db"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, meta.Close()) }()
	names, steps, err := PlanMove(meta, dir, from, to, stream)
	for i := 0; i < len(steps) && err == nil; i++ {
		err = steps[i]()
	}
	return names, err
}

// PlanMove returns the steps of a move, each of which happens or does not.
//
// A stream's record says whose it is. So does its file, in case the record is lost; where it
// says nothing the record counts. First the files are made to say nothing, then all records
// change at once, and then the files are told the new account. Whatever comes in between, the
// next start finds all streams in the one account or all in the other.
func PlanMove(meta *metadb.DB, dir, from, to, stream string) (names []string, steps []func() error, err error) {
	c, err := Read(meta)
	if err != nil || len(c.Damage) > 0 {
		return nil, nil, fmt.Errorf("read the list of streams: %w", errors.Join(append(c.Damage, err)...))
	}
	var moving, there []Record
	for _, r := range c.Records {
		switch account := r.ID().Account; {
		case account == from && (stream == "" || r.Name == stream):
			moving = append(moving, r)
		case account == to:
			there = append(there, r)
		}
	}
	var refused []error
	var records []metadb.KV
	var unsay, say []func() error
	for _, r := range moving {
		for i := range there {
			if why := r.conflict(&there[i]); why != "" {
				refused = append(refused, fmt.Errorf("%w: stream %s: account %s has %s", ErrNotMoved, r.Name, to, why))
			}
		}
		names = append(names, r.Name)
		if r.Account = to; to == accounts.Global {
			r.Account = ""
		}
		value, err := json.Marshal(&r)
		if err != nil {
			return nil, nil, err
		}
		records = append(records, metadb.KV{Key: Key(r.Group), Value: value, Newer: r.Account != ""})
		if r.Config.Storage == api.MemoryStorage {
			continue
		}
		files := filepath.Join(dir, "streams", GroupDir(storage.GroupID(r.Group)))
		if from != accounts.Global {
			unsay = append(unsay, func() error { return writeOwner(files, "") })
		}
		if to != accounts.Global {
			say = append(say, func() error { return writeOwner(files, to) })
		}
	}
	if len(refused) > 0 || len(moving) == 0 {
		return nil, nil, errors.Join(refused...)
	}
	steps = append(unsay, func() error { return meta.Put(Bucket, records...) })
	return names, append(steps, say...), nil
}

// conflict says what keeps the streams from being in one account; empty if nothing does.
func (r *Record) conflict(o *Record) string {
	if r.Name == o.Name {
		return "one of that name"
	}
	for _, a := range r.Config.Subjects {
		for _, b := range o.Config.Subjects {
			if subject.Overlaps(a, b) {
				return fmt.Sprintf("stream %s, which takes messages on %q as well", o.Name, b)
			}
		}
	}
	return ""
}

// writeOwner has a stream's files say whose it is; with an empty account they say nothing.
func writeOwner(dir, account string) (err error) {
	if _, err := os.Stat(filepath.Join(dir, msgstore.FileName)); errors.Is(err, fs.ErrNotExist) {
		return nil // it would be made
	}
	s, err := msgstore.Open(dir, msgstore.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	kv := storage.KV{Key: KeyAccount}
	if account != "" {
		kv.Value = []byte(account)
	}
	s.Freeze(s.Applied(), []storage.KV{kv}) // nothing else is under way
	return s.Checkpoint()
}

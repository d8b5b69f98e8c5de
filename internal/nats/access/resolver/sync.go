package resolver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// This file synchronizes the JWT directories of a cluster's nodes. Each node pulls from the others
// the updates and deletions that it has missed. The JWT that was issued last wins.

// version says how recent an account's state is. A deletion counts as newer than the JWT that it
// removed.
type version struct {
	Issued  int64
	Deleted bool `json:",omitempty"`
}

func (v version) after(other version) bool {
	return v.Issued > other.Issued || v.Issued == other.Issued && v.Deleted && !other.Deleted
}

type pullRequest struct {
	Have  map[string]version // the version of each account that the requester already has
	After string             // continue after this account, which was the last one in the previous response
}

type pullAnswer struct {
	Changes []change // sorted by account
	More    bool
}

type change struct {
	Account string
	JWT     string
	version
}

// latest returns an account's newest state for synchronization, and whether the account has a JWT
// that is not deleted. If an old JWT was pushed again after a deletion, that JWT stays in force in
// this directory. But the returned state has the version of the deletion, so that the deletion is
// not pulled from another node again.
func (d *Dir) latest(key string) (c change, live bool) {
	c.Account = key
	if jwt, t, err := d.read(key); err == nil {
		c.JWT, c.Issued, live = jwt, t.Issued, true
	}
	name, err := d.file(key)
	if err != nil {
		return c, live
	}
	if text, err := d.contents(name + suffixDeleted); err == nil {
		jwt := strings.TrimSpace(string(text))
		if t, err := Peek(jwt); err == nil && (!live || t.Issued == c.Issued) {
			c.version = (version{t.Issued, true})
			if !live {
				c.JWT = jwt
			}
		}
	}
	return c, live
}

// everKnown returns the sorted accounts that have a file, deleted ones included.
func (d *Dir) everKnown() (keys []string, err error) {
	names, err := d.o.FS.List(d.path)
	for _, name := range names {
		if key, ok := strings.CutSuffix(strings.TrimSuffix(name, suffixDeleted), suffix); ok {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys), err
}

// AnswerPull answers another directory's [Dir.Pull].
func (d *Dir) AnswerPull(_ context.Context, question []byte) ([]byte, error) {
	var req pullRequest
	if err := json.Unmarshal(question, &req); err != nil {
		return nil, err
	}
	keys, err := d.everKnown()
	if err != nil {
		return nil, err
	}
	var res pullAnswer
	size := 0
	for _, key := range keys {
		res.More = size >= answerSize
		if res.More {
			break
		}
		if key <= req.After {
			continue
		}
		c, live := d.latest(key)
		c.Deleted = !live
		if c.JWT != "" && c.after(req.Have[key]) {
			res.Changes = append(res.Changes, c)
			size += len(c.JWT)
		}
	}
	return json.Marshal(res)
}

// Pull copies the newer JWTs and deletions from another node's directory. It skips the JWTs that
// the function check rejects, and calls the function changed for each account that it changes.
func (d *Dir) Pull(ctx context.Context, from Hub, check func(jwt string) error, changed func(key string)) error {
	keys, err := d.everKnown()
	if err != nil {
		return err
	}
	req := pullRequest{Have: make(map[string]version, len(keys))}
	for _, key := range keys {
		c, _ := d.latest(key)
		req.Have[key] = c.version
	}
	for {
		question, _ := json.Marshal(req) // cannot fail: the struct has only plain fields
		answer, err := from(ctx, question)
		if err != nil {
			return err
		}
		var res pullAnswer
		if err := json.Unmarshal(answer, &res); err != nil {
			return err
		}
		for _, c := range res.Changes {
			req.After = c.Account
			if took, err := d.take(c, check); err != nil {
				d.o.Log.Warn("another node's change of an account is not applied", "account", c.Account, "err", err)
			} else if took {
				changed(c.Account)
			}
		}
		if !res.More || len(res.Changes) == 0 {
			return nil
		}
	}
}

// take applies a JWT or deletion that was pulled from another node, unless the local state is at
// least as new.
func (d *Dir) take(c change, check func(jwt string) error) (took bool, err error) {
	t, err := Peek(c.JWT)
	if err != nil || t.Subject != c.Account || t.Issued != c.Issued {
		return false, fmt.Errorf("%w: it is not the announced one", ErrDamaged)
	}
	name, err := d.file(c.Account)
	if err = errors.Join(err, check(c.JWT)); err != nil {
		return false, err
	}
	d.writing.Lock()
	defer d.writing.Unlock()
	own, live := d.latest(c.Account)
	switch {
	case !c.after(own.version):
		return false, nil
	case c.Deleted:
		if live {
			err = d.remove(name)
		}
		// Save the deleted JWT as a record of the deletion. Otherwise a node that still has that
		// JWT would bring the account back.
		if err == nil && d.o.Deletion == KeepDeleted && c.Issued != own.Issued {
			err = d.write(name+suffixDeleted, c.JWT)
		}
		return live, err
	case !live:
		if err := d.room(); err != nil {
			return false, err
		}
	}
	return true, d.write(name, c.JWT)
}

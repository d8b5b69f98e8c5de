package service

import (
	"bytes"
	"cmp"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/wire"
)

// expectedHistory refuses a publish whose [api.HeaderExpectedHistory] names another history than the stream's.
// It returns the header to store. The history cannot change while the service runs, so Apply need not check it.
func (in *Intake) expectedHistory(header []byte) ([]byte, *api.Error) {
	if !bytes.Contains(header, []byte(api.HeaderExpectedHistory)) {
		return header, nil
	}
	history, expected := wire.HeaderValue(header, api.HeaderExpectedHistory)
	if !expected {
		return header, nil
	}
	var identity []byte
	if fields := bytes.Fields(history); len(fields) > 2 {
		identity = fields[2]
	}
	if refused := in.CheckHistory(history, identity); refused != nil {
		return header, refused
	}
	return wire.WithoutHeader(nil, header, api.HeaderExpectedHistory), nil
}

// CheckHistory refuses a write that an edge has decided on another history than the stream's. newest is as in
// [api.HeaderNewestCopied]. identity is the one that the edge knows, and may be empty.
func (in *Intake) CheckHistory(newest, identity []byte) *api.Error {
	release, err := in.r.Pin()
	if err != nil {
		return api.ErrInsufficientResources
	}
	defer release()
	recreated := len(identity) > 0 && string(identity) != cmp.Or(in.r.Lineage.Identity, api.ShortHash(string(in.r.UID[:])))
	if _, restored := requests.Restored(newest, in.r.Store, in.r.Lineage); restored || recreated {
		return api.ErrOtherHistory
	}
	return nil
}

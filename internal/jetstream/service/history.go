package service

import (
	"bytes"
	"cmp"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
	"petiole/internal/protocol/wire"
)

// checkHistory refuses a publish whose [api.HeaderExpectedHistory] names another history than the stream's.
// It returns the header to store. The history cannot change while the service runs, so Apply need not check it.
func (in *Intake) checkHistory(header []byte) ([]byte, *api.Error) {
	if !bytes.Contains(header, []byte(api.HeaderExpectedHistory)) {
		return header, nil
	}
	history, expected := wire.HeaderValue(header, api.HeaderExpectedHistory)
	if !expected {
		return header, nil
	}
	release, err := in.r.Pin()
	if err != nil {
		return header, api.ErrInsufficientResources
	}
	defer release()
	fields := bytes.Fields(history)
	recreated := len(fields) > 2 && string(fields[2]) != cmp.Or(in.r.Lineage.Identity, api.ShortHash(string(in.r.UID[:])))
	if _, restored := requests.Restored(history, in.r.Store, in.r.Lineage); restored || recreated {
		return header, api.ErrOtherHistory
	}
	return wire.WithoutHeader(nil, header, api.HeaderExpectedHistory), nil
}

package devices

import (
	"encoding/json"

	"petiole/sync/link"
)

// Edges returns the book as the hub's end of the links asks it.
func (b *Book) Edges() link.Devices { return edges{b} }

type edges struct{ b *Book }

// Find implements [link.Devices].
func (e edges) Find(key string) (*link.Invited, error) {
	d, err := e.b.Find(key)
	if d == nil { // it may have joined at another node just now
		e.b.Sync()
		d, err = e.b.Find(key)
	}
	if d == nil || err != nil {
		return nil, err
	}
	return &link.Invited{Name: d.Name, Account: d.Account, Streams: d.Streams}, nil
}

// Join implements [link.Devices].
func (e edges) Join(key, secret string) ([]byte, error) {
	w, err := e.b.Join(key, secret)
	if err != nil {
		return nil, err
	}
	return json.Marshal(w)
}

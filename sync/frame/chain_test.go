package frame

import (
	"errors"
	"testing"

	"petiole/internal/jetstream/exportdata"
)

func TestEachHashIsVerified(t *testing.T) {
	var dec Decoder
	for _, h := range []exportdata.Hash{exportdata.XXH64, exportdata.SHA256} {
		var b Builder
		b.SetHash(h)
		b.Reset(1, 1, 1, 1, exportdata.Chain{})
		b.Msg(0, "s", nil, []byte("data"))
		content := b.AppendFrames(nil, false)[HeaderSize:]
		var got Batch
		if err := dec.Batch(content, &got); err != nil || got.Chain.Hash() != h {
			t.Errorf("hash %d: %v, %v", h, got.Chain, err)
		}
		content[len(content)-1]++
		if err := dec.Batch(content, &got); !errors.Is(err, ErrChain) {
			t.Errorf("hash %d, with a changed byte: %v", h, err)
		}
	}
}

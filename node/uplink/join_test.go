package uplink

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"petiole/node"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// The error of a failed join says whether the invitation is still valid, and what to do.
func TestNotJoined(t *testing.T) {
	for _, tt := range []struct {
		err  error
		code int
		says string
	}{
		{&frame.Error{Code: frame.CodeAuth, Text: "it was used"}, node.ExitRefused, "it was used"},
		{&frame.Error{Code: frame.CodeInternal, Text: "no space"}, node.ExitUnavailable, "the hub cannot admit this edge now, and the invitation is still valid: no space"},
		{fmt.Errorf("x: %w", &auth.CertError{URL: "quic://h", Actual: "sha256:ab"}), node.ExitUnavailable, "another hub answers at quic://h"},
		{errors.New("no answer"), node.ExitUnavailable, "the hub was not reached, and the invitation is still valid: no answer"},
	} {
		if err := joinError(tt.err); node.ExitCode(err) != tt.code || !strings.HasPrefix(err.Error(), tt.says) {
			t.Errorf("%v: %d, %v", tt.err, node.ExitCode(err), err)
		}
	}
}

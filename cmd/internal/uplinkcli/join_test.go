package uplinkcli

import "testing"

func TestUsesAmbientProxy(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://proxy:3128")
	t.Setenv("NO_PROXY", "lan")
	for url, want := range map[string]bool{"quic://hub.example:7423": true, "quic://hub.lan:7423": false, "quic://127.0.0.1:7423": false} {
		if got := usesAmbientProxy([]string{url}); got != want {
			t.Errorf("%s: got %v", url, got)
		}
	}
}

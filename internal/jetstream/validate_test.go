package jetstream

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
)

// In pedantic mode, each stream setting that the server would otherwise adjust silently is an
// error.
func TestPedanticStreams(t *testing.T) {
	n := startNode(t, t.TempDir())
	nc, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "OLD", Subjects: []string{"old"}})
	for _, tc := range []struct {
		more string
		code uint16
		text string
	}{
		{`"max_msgs":-2`, 10157, "max_msgs must be set to -1"},
		{`"max_msgs_per_subject":-2`, 10157, "max_msgs_per_subject must be set to -1"},
		{`"max_bytes":-2`, 10157, "max_bytes must be set to -1"},
		{`"max_msg_size":-2`, 10157, "max_msg_size must be set to -1"},
		{`"max_consumers":-2`, 10157, "max_consumers must be set to -1"},
		{`"max_age":60000000000`, 10157, "duplicate window cannot be bigger than max age"},
		{`"republish":{"dest":"r.>"}`, 10157, "republish source can not be empty"},
		{`"subject_transform":{"src":"%s","dest":"t"},"republish":{"src":">","dest":">"}`, 10157, "implicit republish based on subject transform"},
		{`"subject_delete_marker_ttl":1000000000`, 10052, "subject delete marker cannot be set if message TTLs are disabled"},
		{`"subject_delete_marker_ttl":1000000000,"allow_msg_ttl":true`, 10052, "subject delete marker cannot be set if roll-ups are disabled"},
		{`"max_msgs":0,"max_bytes":-1,"max_age":60000000000,"duplicate_window":60000000000`, 0, ""},
	} {
		for request, name := range map[string]string{"CREATE": "NEW", "UPDATE": "OLD"} {
			subject := strings.ToLower(name)
			body := fmt.Sprintf(`{"name":%q,"subjects":[%q],%s,"pedantic":`, name, subject, strings.ReplaceAll(tc.more, "%s", subject))
			a, raw := ask(t, nc, "STREAM."+request+"."+name, body+"true}")
			if a.Error == nil && tc.code != 0 || a.Error != nil && (a.Error.ErrCode != tc.code || !strings.Contains(a.Error.Description, tc.text)) {
				t.Errorf("%s %s: answered %s, want %d %q", request, tc.more, raw, tc.code, tc.text)
			}
		}
	}
	if a, raw := ask(t, nc, "STREAM.CREATE.LAX", `{"name":"LAX","max_msgs":-2,"max_age":60000000000}`); a.Error != nil {
		t.Errorf("without it: answered %s", raw)
	}
}

package reduce

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// The digests come from running this file in version 0.5. They cover the results and counts of healthy messages.
// In a layout, each $N is a name, $V a value, $T a time, $L a local time, and $S a number of seconds.
func TestHealthyMessagesEqualVersion05(t *testing.T) {
	values := strings.Fields(`0 1 1.0 2 -3.5 9 2150694912 "2" "on" "ä" "Bad" true false null [1] {"b":4} {"Code":7} {"Type":"M8"}`)
	for _, c := range []struct{ read, layout, want string }{
		{"json fields=v,a.b by=k time=t", `{"k":$N,"v":$V,"a":{"b":$V},"t":$L}`, "8bedc17e28796278"},
		{"kepware hold=7m", `{"values":[{"id":$N,"v":$V,"q":true,"t":$T},{"id":"x","v":$V,"q":false},{"id":"y","v":$V,"t":$T}]}`, "c029dfc9e07a0553"},
		{"list:a.b,n,v,t time=tag", `{"t":$L,"a":{"b":[{"n":$N,"v":$V},{"n":$N,"v":$V},{"n":"x","v":$V,"t":$T}]}}`, "c71c5ace712ace98"},
		{"opcua time=tag", `{"PublisherId":"p","Messages":[{"DataSetWriterId":1,"Timestamp":$T,"Status":0,"Payload":{$N:$V,"a":{"Type":11,"Body":$V},` +
			`"b":{"Value":$V,"SourceTimestamp":$T},"c":{"Value":{"Type":6,"Body":$V},"Status":{"Code":0}},"d":{"UaType":6,"Value":$V},` +
			`"e":{"Value":$V,"StatusCode":2147483648},"f":{"Type":22,"Body":{"TypeId":{"Id":1},"Body":{"Value":$V}}}}}]}`, "9897b7d5dc14370b"},
		{"senml time=tag", `[{"bn":"d:","bver":10,"bu":"W","n":$N,"v":$V},{"bt":-$S,"bv":1,"n":"a","v":$V},{"n":"b","u":"J","s":$V,"t":$S},{"n":"c","vb":true}]`, "43dcbd0200fa9208"},
	} {
		d, rng := newDriver(t, "changes deadband=10% every=5m stats=min,mean,first,last zone=Europe/Berlin read="+c.read), rand.New(rand.NewPCG(5, 0))
		for i := range 500 {
			now, parts := time.Duration(i)*20*time.Second, strings.Split(c.layout, "$")
			for j, part := range parts[1:] {
				at := time.Unix(0, epoch+int64(now)-rng.Int64N(2e11)).In(d.Rule().Zone)
				parts[j+1] = map[byte]string{
					'N': fmt.Sprintf(`"n%d"`, rng.IntN(3)), 'V': values[rng.IntN(len(values))], 'S': fmt.Sprint(rng.IntN(200)),
					'T': at.Format(`"` + time.RFC3339 + `"`), 'L': at.Format(`"` + time.DateTime + `"`),
				}[part[0]] + part[1:]
			}
			d.add(now, fmt.Sprint("s.", rng.IntN(2)), strings.Join(parts, ""))
		}
		d.finish()
		n := d.Counts()
		got := fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%x %d %d %d %d", d.sent, n.Summarised, n.Sent, n.Unchanged, n.Late)))
		if got != c.want || n.Unreadable > 0 || d.Unmatched() != "" {
			t.Errorf("%s gives %s, want %s; %d are unreadable; lacks %s", c.read, got, c.want, n.Unreadable, d.Unmatched())
		}
	}
}

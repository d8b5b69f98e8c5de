package router_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/unpack"
)

// A message is erased, and its stream is deleted before the followers have applied the erasure. The
// message must still be erased on all nodes.
func TestErase_OutlastsItsStream(t *testing.T) {
	run(t, nodetest.Options{}, func(t *testing.T, r *rig) {
		js, text := r.js(0), []byte("what must not remain")
		copies := func() (n int) {
			for _, node := range r.Nodes {
				check(filepath.WalkDir(node.Dir, func(path string, _ fs.DirEntry, _ error) error {
					if b, _ := os.ReadFile(path); unpack.Contains(b, text) {
						n++
					}
					return nil
				}))
			}
			return n
		}
		create(js, "KEPT", 3)
		publish(js, "KEPT", 1)
		s := create(js, "S", 3)
		must(js.Publish(ctx, "S", text))
		equal(t, "there is something to erase", copies() > 0, true)
		check(s.SecureDeleteMsg(ctx, 1))
		check(js.DeleteStream(ctx, "S"))
		time.Sleep(20 * time.Second)
		equal(t, "files with the text", copies(), 0)
		equal(t, "another stream's message", string(must(must(js.Stream(ctx, "KEPT")).GetMsg(ctx, 1)).Data), "x")
	})
}

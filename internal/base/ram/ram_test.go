package ram

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestGroupLimit(t *testing.T) {
	const own, top = "proc/self/cgroup", "sys/fs/cgroup/"
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"no control groups": {nil, math.MaxInt64},
		"no limit":          {map[string]string{own: "0::/a.service\n", top + "a.service/memory.max": "max\n"}, math.MaxInt64},
		"a container":       {map[string]string{own: "0::/\n", top + "memory.max": "67108864\n"}, 64 << 20},
		"a service in a slice": {map[string]string{
			own: "0::/shop.slice/a.service\n", top + "shop.slice/a.service/memory.max": "300\n", top + "shop.slice/memory.high": "200\n",
		}, 200},
		"a container of version 1": {map[string]string{own: "5:cpu:/docker/1\n4:memory:/docker/1\n0::/\n", top + "memory/memory.limit_in_bytes": "100\n"}, 100},
	} {
		root := fstest.MapFS{}
		for name, text := range c.files {
			root[name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := groupLimit(root); got != c.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, c.want)
		}
	}
}

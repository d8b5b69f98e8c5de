// Command pause holds a pod's namespaces until it is killed.
package main

import (
	"math"
	"time"
)

func main() { time.Sleep(math.MaxInt64) }

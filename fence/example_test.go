package fence_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/distlock/distlock/fence"
)

// The guard rejects a holder that has been replaced without noticing.
func Example() {
	ctx := context.Background()
	var guard fence.Memory
	balance := 100

	// In a real program, these come from client.Lock.Pass.
	first := fence.Pass{Token: 7, Floor: 7}
	second := fence.Pass{Token: 8, Floor: 8}

	// The first holder reads 100 and is then paused until its lease expires.
	// The second holder acquires the lock and writes.
	err := guard.Write(ctx, "account", second, func() error { balance += 50; return nil })
	fmt.Println(balance, err)

	// The first holder resumes and writes the result that it computed earlier.
	err = guard.Write(ctx, "account", first, func() error { balance = 100 - 30; return nil })
	fmt.Println(balance, err)

	var stale *fence.StaleError
	fmt.Println(errors.As(err, &stale))
	// Output:
	// 150 <nil>
	// 150 resource "account": token 7 is stale, the resource has seen 8
	// true
}

// A transfer holds the locks of both accounts, and is rejected if either pass is stale.
func ExampleMemory_WriteAll() {
	ctx := context.Background()
	var guard fence.Memory
	from, to := 100, 0
	transfer := func(passes map[string]fence.Pass) error {
		return guard.WriteAll(ctx, passes, func() error { from, to = from-30, to+30; return nil })
	}
	// In a real program, each pass comes from client.Lock.PassFor.
	fmt.Println(transfer(map[string]fence.Pass{"account/1": {Token: 8, Floor: 8}, "account/2": {Token: 9, Floor: 9}}), from, to)
	fmt.Println(transfer(map[string]fence.Pass{"account/1": {Token: 8, Floor: 8}, "account/2": {Token: 7, Floor: 7}}), from, to)
	// Output:
	// <nil> 70 30
	// resource "account/2": token 7 is stale, the resource has seen 9 70 30
}

// A holder raises the floor before it reads, so that a stale holder cannot change the data
// afterwards.
func ExampleMemory_Raise() {
	ctx := context.Background()
	var guard fence.Memory
	balance := 100

	second := fence.Pass{Token: 8, Floor: 8}
	if err := guard.Raise(ctx, "account", second); err != nil {
		fmt.Println(err)
	}
	read := balance

	// The first holder's late write arrives between the second holder's read and write.
	err := guard.Write(ctx, "account", fence.Pass{Token: 7, Floor: 7}, func() error { balance = 70; return nil })
	fmt.Println(err)

	err = guard.Write(ctx, "account", second, func() error { balance = read + 50; return nil })
	fmt.Println(balance, err)
	// Output:
	// resource "account": token 7 is stale, the resource has seen 8
	// 150 <nil>
}

// Floors let the holders of a shared lock write in any order, while still rejecting a holder that
// has been replaced.
func ExampleMemory_shared() {
	ctx := context.Background()
	var guard fence.Memory
	write := func(pass fence.Pass) {
		fmt.Println(pass.Token, guard.Write(ctx, "pool", pass, func() error { return nil }))
	}
	// Tokens 3 and 4 hold a semaphore with two permits.
	write(fence.Pass{Token: 4, Floor: 3})
	write(fence.Pass{Token: 3, Floor: 3})
	// 3 expires and 5 is granted. The lowest live token is now 4.
	write(fence.Pass{Token: 5, Floor: 4})
	write(fence.Pass{Token: 4, Floor: 3})
	write(fence.Pass{Token: 3, Floor: 3})
	// Output:
	// 4 <nil>
	// 3 <nil>
	// 5 <nil>
	// 4 <nil>
	// 3 resource "pool": token 3 is stale, the resource has seen 4
}

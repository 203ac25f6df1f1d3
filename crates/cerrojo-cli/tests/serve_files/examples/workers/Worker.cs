// Imports the example, and works as scene.rs describes.

Say("started");
try
{
    await Lease.With(args[0], int.Parse(args[2]), int.Parse(args[3]), Work, args[1]);
    return 0;
}
catch (LockException error)
{
    Console.Error.WriteLine(error.Message);
    return error switch { LockLostException => 1, LockTakenException => 75, _ => 2 };
}

void Say(string text) => Console.Write($"{args[1]} {text}\n");

async Task Stop(Lease lease)
{
    try { lease.Check(); }
    catch (LockLostException) { Say("stopping"); }
    await Task.Delay(int.Parse(args[4]));
    Say("stopped");
}

async Task Work(Lease lease)
{
    Say($"holding {lease.Token}");
    lease.Lost.Register(() => _ = Stop(lease));
    using var lines = new StreamReader(Console.OpenStandardInput());
    while (await lines.ReadLineAsync() is { } line)
    {
        if (line == "await") await Task.Delay(Timeout.Infinite, lease.Lost);
        lease.Check();
        Say("wrote");
    }
    Say("ended");
}

// Holds a lock of `cerrojo serve` while it works. Needs .NET 8. See docs/server/examples.md.

using System.Diagnostics;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json.Nodes;

try
{
    var ttl = int.Parse(Environment.GetEnvironmentVariable("CERROJO_TTL_SECONDS") ?? "30");
    await Lease.With(args.FirstOrDefault("report"), ttl, waitSeconds: 60, async lease =>
    {
        // Your work goes here.
        Console.WriteLine($"holding with token {lease.Token}");
        using var lines = new StreamReader(Console.OpenStandardInput());
        while (await lines.ReadLineAsync() is { } line)
        {
            lease.Check();
            Console.WriteLine($"wrote {line} with token {lease.Token}");
        }
    });
    return 0;
}
catch (LockException error)
{
    Console.Error.WriteLine($"failed: {error.Message}");
    return 1;
}

/// <summary>The lock was not granted, or is lost.</summary>
public sealed class LockException(string message) : Exception(message);

/// <summary>Pass Token to the resource. Call Check before each step, and pass Lost to what can be cancelled.</summary>
public sealed class Lease
{
    const long CallMs = 5000;
    static readonly string Server =
        (Environment.GetEnvironmentVariable("CERROJO_URL") ?? "http://127.0.0.1:7420").TrimEnd('/');
    static readonly string? Bearer = Environment.GetEnvironmentVariable("CERROJO_BEARER");
    // The default limit of 100 s would cut a long wait.
    static readonly HttpClient Http = new() { Timeout = Timeout.InfiniteTimeSpan };
    static readonly Stopwatch Clock = Stopwatch.StartNew();

    sealed record Grant(string Owner, ulong? Token, long RenewAt, long ValidUntil)
    {
        public static Grant From((JsonNode Json, long Sent) answer)
        {
            var (json, sent) = answer;
            var (start, validity) = (sent + (long)json["waited_ms"]!, (long)json["valid_for_ms"]!);
            ulong? token = (string?)json["token"] is { } digits ? ulong.Parse(digits) : null;
            return new((string)json["owner"]!, token, start + validity / 3, start + validity);
        }
    }

    readonly string name;
    readonly long ttlMs;
    readonly CancellationTokenSource lost = new();
    volatile Grant grant = new(Convert.ToHexString(RandomNumberGenerator.GetBytes(16)).ToLowerInvariant(), null, 0, 0);

    Lease(string name, long ttlMs) => (this.name, this.ttlMs) = (name, ttlMs);

    /// <summary>Null on an approximate store.</summary>
    public ulong? Token => grant.Token;

    public CancellationToken Lost => lost.Token;

    static long Now => Clock.ElapsedMilliseconds;

    /// <summary>Holds the lock while the work runs. Throws unless the lock was held throughout.</summary>
    public static async Task With(string name, int ttlSeconds, int waitSeconds, Func<Lease, Task> work)
    {
        var lease = new Lease(name, ttlSeconds * 1000L);
        using var stop = new CancellationTokenSource();
        var keeper = Task.CompletedTask;
        try
        {
            await lease.Acquire(waitSeconds * 1000L);
            keeper = Task.Run(() => lease.Keep(stop.Token));
            lease.Check();
            await work(lease);
            lease.Check();
        }
        finally
        {
            stop.Cancel();
            await keeper;
            // Also after a failed acquire: a request without an answer may have been granted.
            try { await lease.Call("release", new(), Now + CallMs, CallMs, default); }
            catch (LockException) { /* The lock was not ours, or the TTL frees it. */ }
        }
    }

    public void Check()
    {
        // It reads the clock itself: after a pause of the process, it may run before the keeper.
        if (Now >= grant.ValidUntil) Lose("its validity ended");
        if (lost.IsCancellationRequested) throw new LockException("the lock is lost");
    }

    void Lose(string reason)
    {
        if (lost.IsCancellationRequested) return;
        _ = lost.CancelAsync();
        Console.Error.WriteLine($"lost the lock: {reason}");
    }

    async Task Acquire(long waitMs)
    {
        var body = new JsonObject { ["ttl"] = $"{ttlMs}ms", ["wait"] = $"{waitMs}ms" };
        grant = Grant.From(await Call("acquire", body, Now + waitMs + CallMs, waitMs + CallMs, default));
        // After a long wait or a late answer, little of the validity is left.
        if (Now >= grant.RenewAt) await Renew(Now + ttlMs, default);
    }

    async Task Renew(long deadline, CancellationToken stop)
    {
        var renewed = Grant.From(await Call("renew", new() { ["ttl"] = $"{ttlMs}ms" }, deadline, ttlMs / 6, stop));
        grant = renewed.Token == Token ? renewed : throw new LockException("its token changed");
    }

    async Task Keep(CancellationToken stop)
    {
        try
        {
            while (!lost.IsCancellationRequested)
            {
                await Task.Delay(Span(grant.RenewAt - Now), stop);
                await Renew(grant.ValidUntil, stop);
            }
        }
        catch (Exception error)
        {
            if (!stop.IsCancellationRequested) Lose(error.Message);
        }
    }

    /// <summary>Repeats a request until the deadline. Returns the answer, and when its request was sent.</summary>
    async Task<(JsonNode, long)> Call(string path, JsonObject body, long deadline, long limitMs, CancellationToken stop)
    {
        (body["name"], body["owner"]) = (name, grant.Owner);
        for (var sent = Now; sent < deadline; sent = Now)
        {
            long pauseMs = Random.Shared.Next(100, 500);
            using var request = new HttpRequestMessage(HttpMethod.Post, $"{Server}/v1/{path}");
            request.Content = new StringContent(body.ToJsonString(), Encoding.UTF8, "application/json");
            if (!string.IsNullOrEmpty(Bearer)) request.Headers.Authorization = new("Bearer", Bearer);
            using var limit = CancellationTokenSource.CreateLinkedTokenSource(stop);
            limit.CancelAfter(Span(Math.Min(limitMs, deadline - sent)));
            try
            {
                using var answer = await Http.SendAsync(request, limit.Token);
                var (status, text) = ((int)answer.StatusCode, await answer.Content.ReadAsStringAsync());
                if (status == 200) return (JsonNode.Parse(text)!, sent);
                // 502 comes from a load balancer whose server gave no answer.
                if (status is not (429 or 502 or 503 or 504)) throw new LockException($"{path}: {status} {text}");
                pauseMs += (long)(answer.Headers.RetryAfter?.Delta?.TotalMilliseconds ?? 0);
                Console.Error.WriteLine($"retrying {path}: {status}");
            }
            catch (Exception error) when (error is not LockException && !stop.IsCancellationRequested)
            {
                Console.Error.WriteLine($"retrying {path}: {error.Message}");
            }
            await Task.Delay(Span(Math.Min(pauseMs, deadline - Now)), stop);
        }
        throw new LockException($"{path}: no answer in time");
    }

    static TimeSpan Span(long ms) => TimeSpan.FromMilliseconds(Math.Max(0, ms));
}

// Holds a lock of `cerrojo serve` while it works. Needs .NET 8. See docs/server.md.
//
// Run the demo with `dotnet run -- report`, as the only source of a console project.
// In your program, call `Lease.With(name, ttl, wait, work, label)`. Delete LockDemo if you have a Main method.
// It throws LockTakenException, LockLostException, or for any other failure their base LockException.
// For a private certificate authority on Linux, name its PEM file in SSL_CERT_FILE.

using System.Diagnostics;
using System.Globalization;
using System.Net;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json.Nodes;
using System.Text.RegularExpressions;

#pragma warning disable CA1050 // Give the types the namespace of your project.

/// <summary>The lock was not granted, or is lost.</summary>
public class LockException(string message) : Exception(message);

/// <summary>Someone else had the lock until the wait ended.</summary>
public sealed class LockTakenException(string message) : LockException(message);

/// <summary>The lock is no longer held.</summary>
public sealed class LockLostException(string message) : LockException(message);

/// <summary>Pass Token to the resource. Call Check before each step, and pass Lost to what can be cancelled.</summary>
public sealed class Lease
{
    const long CallMs = 5000;
    const long CopyMs = 10_000;
    // The work gets a quarter of the TTL to stop, and at most this.
    const long GraceMsMax = 5000;
    static readonly string Urls = Env("CERROJO_URL") ?? "http://127.0.0.1:7420";
    // A token from a file may have a line end or a byte order mark. An error about them could show the token.
    static readonly string Bearer = Regex.Replace(Env("CERROJO_BEARER") ?? "", "[^ -~]", "").Trim();
    // Each request has a time limit of its own.
    static readonly HttpClient Http = new() { Timeout = Timeout.InfiniteTimeSpan };
    static readonly Stopwatch Clock = Stopwatch.StartNew();

    sealed record Grant(string Owner, ulong? Token, long RenewAt, long StopAt);

    sealed record Answer(int Server, long Sent, int Status, string Text)
    {
        // 0 is no answer. A proxy can send any error, so only the server's 410 refuses a renewal.
        public bool IsFinal(string path) =>
            path == "renew" ? Status is 200 or 410 : Status is not (0 or 408 or 429 or >= 500);

        public Grant ToGrant(long ttlMs)
        {
            if (Status == 409) throw new LockTakenException($"{Status} {Text}");
            if (Status == 410) throw new LockLostException($"{Status} {Text}");
            if (Status != 200) throw new LockException($"{Status} {Text}");
            var json = JsonNode.Parse(Text)!;
            var start = Sent + (long)json["waited_ms"]!;
            var usable = (long)json["valid_for_ms"]! - Math.Min(ttlMs / 4, GraceMsMax);
            ulong? token = (string?)json["token"] is { } text ? ulong.Parse(text, CultureInfo.InvariantCulture) : null;
            return new((string)json["owner"]!, token, start + usable / 3, start + usable);
        }
    }

    readonly string[] servers = ServersIn(Urls);
    readonly string name;
    readonly long ttlMs;
    readonly CancellationTokenSource lost;
    volatile Grant grant = new(Convert.ToHexString(RandomNumberGenerator.GetBytes(16)).ToLowerInvariant(), null, 0, 0);
    int preferred;

    Lease(string name, long ttlMs, CancellationTokenSource lost) =>
        (this.name, this.ttlMs, this.lost) = (name, ttlMs, lost);

    /// <summary>Null on an approximate store.</summary>
    public ulong? Token => grant.Token;

    /// <summary>Cancelled at a loss, and before the release.</summary>
    public CancellationToken Lost => lost.Token;

    static long Now => Clock.ElapsedMilliseconds;

    /// <summary>Holds the lock while the work runs. Throws unless the lock was held throughout.</summary>
    public static async Task With(
        string name, int ttlSeconds, int waitSeconds, Func<Lease, Task> work, string? label = null)
    {
        var lease = new Lease(name, ttlSeconds * 1000L, new());
        var renewer = Task.CompletedTask;
        try
        {
            await lease.Acquire(waitSeconds * 1000L, label);
            renewer = Task.Run(lease.Keep);
            lease.Check();
            await work(lease);
            lease.Check();
        }
        catch (OperationCanceledException) when (lease.Lost.IsCancellationRequested)
        {
            throw new LockLostException("the lock is lost");
        }
        finally
        {
            // This stops the renewer, and work that has outlived the block.
            _ = lease.lost.CancelAsync();
            await renewer;
            // Also after a failed acquire: a request without an answer may have been granted.
            try { await lease.Call("release", [], Now + CallMs, Now, default); }
            catch (LockException) { /* The TTL frees the lock. */ }
        }
    }

    /// <summary>Throws LockLostException if the lock is lost or released.</summary>
    public void Check()
    {
        // The check reads the clock itself: after a pause of the process, it may run before the renewer.
        if (Now >= grant.StopAt) Lose("no renewal in time");
        if (lost.IsCancellationRequested) throw new LockLostException("the lock is lost");
    }

    void Lose(string reason)
    {
        if (lost.IsCancellationRequested) return;
        _ = lost.CancelAsync();
        Console.Error.WriteLine($"lost the lock: {reason}");
    }

    /// <summary>Sends copies to the next servers, from 1 s after the answer is due. The first answer counts.</summary>
    async Task<Answer> Call(string path, JsonObject body, long deadline, long due, CancellationToken stop)
    {
        (body["name"], body["owner"]) = (name, grant.Owner);
        using var over = CancellationTokenSource.CreateLinkedTokenSource(stop);
        var (copies, server, sendAt) = (new List<Task<Answer>>(), preferred, Now);
        try
        {
            while (Now < deadline && !stop.IsCancellationRequested)
            {
                if (Now >= sendAt)
                {
                    copies.Add(Post(server++, path, body.ToJsonString(), Math.Max(Now, due) + CopyMs, over.Token));
                    // At a fixed rate, a round-robin balancer could send every copy to the same server.
                    sendAt = Math.Max(due + 1000, Now + Random.Shared.Next(500, 1000));
                }
                var silence = Task.Delay(Until(Math.Min(sendAt, deadline)), over.Token);
                if (await Task.WhenAny(copies.Append(silence)) is not Task<Answer> copy) continue;
                var answer = await copy;
                if (answer.IsFinal(path))
                {
                    preferred = answer.Server;
                    return answer;
                }
                copies.Remove(copy);
                Console.Error.WriteLine($"retrying {path}: {(answer.Status == 0 ? answer.Text : answer.Status)}");
                sendAt = Math.Min(sendAt, Now + (answer.Status == 429 ? 1000 : Random.Shared.Next(100, 500)));
            }
        }
        finally
        {
            await over.CancelAsync();
        }
        throw new LockException($"{path}: no answer in time");
    }

    async Task Acquire(long waitMs, string? label)
    {
        var body = new JsonObject { ["ttl"] = $"{ttlMs}ms", ["answer_within"] = "1s" };
        (body["host"], body["pid"], body["label"]) = (Dns.GetHostName(), Environment.ProcessId, label);
        var end = Now + waitMs;
        Answer answer;
        while (true)
        {
            var isShort = body.ContainsKey("answer_within");
            body["wait"] = $"{Math.Max(0, end - Now)}ms";
            answer = await Call("acquire", body, end + CallMs, isShort ? Now + 1000 : end, default);
            if (isShort && answer.Status == 400 && answer.Text.Contains("answer_within"))
                body.Remove("answer_within"); // A server of 0.1.0 waits in one request.
            else if (answer.Status != 202)
                break;
            else if (!(bool)JsonNode.Parse(answer.Text)!["queued"]!)
                preferred++; // Its store does not answer.
        }
        grant = answer.ToGrant(ttlMs);
        // After a late answer, little of the validity is left.
        if (Now >= grant.RenewAt) await Renew(Now + ttlMs);
    }

    async Task Renew(long deadline)
    {
        var renewed = (await Call("renew", new() { ["ttl"] = $"{ttlMs}ms" }, deadline, Now, Lost)).ToGrant(ttlMs);
        grant = renewed.Token == Token ? renewed : throw new LockLostException("its token changed");
    }

    async Task Keep()
    {
        try
        {
            while (true)
            {
                await Task.Delay(Until(grant.RenewAt), Lost);
                await Renew(grant.StopAt);
            }
        }
        catch (Exception error)
        {
            Lose(error.Message);
        }
    }

    async Task<Answer> Post(int server, string path, string body, long deadline, CancellationToken stop)
    {
        var sent = Now;
        try
        {
            var url = $"{servers[server % servers.Length]}/v1/{path}";
            using var request = new HttpRequestMessage(HttpMethod.Post, url);
            request.Content = new StringContent(body, Encoding.UTF8, "application/json");
            if (Bearer != "") request.Headers.Authorization = new("Bearer", Bearer);
            using var limit = CancellationTokenSource.CreateLinkedTokenSource(stop);
            limit.CancelAfter(Until(deadline));
            using var response = await Http.SendAsync(request, limit.Token);
            return new(server, sent, (int)response.StatusCode, await response.Content.ReadAsStringAsync(limit.Token));
        }
        catch (Exception error)
        {
            return new(server, sent, 0, error.Message);
        }
    }

    /// <summary>Reads both http://A,B and http://A,http://B.</summary>
    static string[] ServersIn(string list)
    {
        var parts = Regex.Match(list, "^([^/]*//)([^/]*)(.*)$");
        var (scheme, hosts, path) = list.Split("://").Length == 2 && parts.Success
            ? (parts.Groups[1].Value, parts.Groups[2].Value, parts.Groups[3].Value)
            : ("", list, "");
        var urls = hosts.Split(',').Select(host => (scheme + host.Trim() + path).Trim().TrimEnd('/')).ToArray();
        if (urls.All(url => Regex.IsMatch(url, @"^https?://([\w.-]+|\[[\w:.]+\])(:\d+)?(/[\w.~%/-]*)?$"))) return urls;
        // It leaves out the value, which may have a secret.
        throw new LockException("CERROJO_URL must look like http://A:7420,B:7420 or http://A:7420,http://B:7420");
    }

    internal static string? Env(string name) =>
        Environment.GetEnvironmentVariable(name) is { Length: > 0 } value ? value : null;

    static TimeSpan Until(long time) => TimeSpan.FromMilliseconds(Math.Max(0, time - Now));
}

#pragma warning disable CS7022 // If your project has top-level statements, they run instead of this.
static class LockDemo
{
    static async Task<int> Main(string[] args)
    {
        var ttl = int.Parse(Lease.Env("CERROJO_TTL_SECONDS") ?? "30", CultureInfo.InvariantCulture);
        try
        {
            await Lease.With(args.FirstOrDefault("report"), ttl, 60, Work, Lease.Env("CERROJO_LABEL"));
            return 0;
        }
        catch (LockException error)
        {
            Console.Error.WriteLine($"failed: {error.Message}");
            return 1;
        }
    }

    // Your work goes here.
    static async Task Work(Lease lease)
    {
        Console.WriteLine($"holding with token {lease.Token}");
        using var lines = new StreamReader(Console.OpenStandardInput());
        while (await lines.ReadLineAsync() is { } line)
        {
            lease.Check();
            Console.WriteLine($"wrote {line} with token {lease.Token}");
        }
    }
}

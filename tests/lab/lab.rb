# Reads the lab's machines from VagrantConfig.yaml, applies defaults, and writes each node's settings
# medium: a disk or CD with a tar archive of `bramble.toml` and, for voters, `founding.bramble`.
#
# Does not call a hypervisor, and runs only `bramble cluster new`.

require 'digest'
require 'fileutils'
require 'ipaddr'
require 'json'
require 'net/http'
require 'open3'
require 'rubygems/package'
require 'stringio'
require 'yaml'

module Lab
  # An error in the configuration file.
  class Mistake < StandardError; end

  # Maps machine types to node roles. `boot` was the machine that installed the others.
  ROLES = {
    'full' => 'auto', 'master' => 'master', 'agent-private' => 'agent', 'agent-public' => 'agent'
  }.freeze
  UNNECESSARY = 'boot'
  KEYS = %w[ip cpus memory memory-reserved type aliases].freeze
  # Obsolete keys: all machines use the same box.
  OLD_KEYS = %w[box box-url box-version].freeze
  # The Mesos role of apps that run on agent-public machines.
  PUBLIC_ROLE = 'slave_public'
  CLUSTER = 'lab'
  CPUS = 1
  MEMORY_MIB = 256
  # With less memory, the kernel cannot decompress itself.
  MEMORY_MIB_MIN = 128
  PREFIX_BITS = 24
  # The default network, and the first host number for automatic addresses.
  NETWORK = '192.168.57'
  FREE_FROM = 200
  # The first interface is the hypervisor's; this one connects to the other machines.
  CARD = 'eth1'
  # In bytes. VirtualBox ignores a smaller CD image, and treats a partial sector as corruption.
  CD_SIZE_MIN = 65_536
  CD_SECTOR = 2048

  Machine = Struct.new(:name, :ip, :cpus, :memory, :reserved, :type, :aliases, keyword_init: true) do
    def role
      ROLES.fetch(type)
    end

    # Any master may bootstrap the cluster. Several candidates agree on one.
    def founds?
      role != 'agent'
    end

    def public?
      type == 'agent-public'
    end

    # The node's `bramble.toml`.
    def settings(token)
      lines = ["hostname = #{Lab.quoted(name)}", "cluster = #{Lab.quoted(CLUSTER)}",
               "token = #{Lab.quoted(token)}", "role = #{Lab.quoted(role)}"]
      attributes = { 'type' => type }
      attributes['aliases'] = aliases.join(',') unless aliases.empty?
      pairs = attributes.map { |key, value| "#{key} = #{Lab.quoted(value)}" }
      lines << "attributes = { #{pairs.join(', ')} }"
      lines += ['', '[network]', "interface = #{Lab.quoted(CARD)}",
                "address = #{Lab.quoted("#{ip}/#{PREFIX_BITS}")}"]
      # The lab's network is private, so the API is open for plain curl.
      lines += ['', '[bramble]', 'open-api = true']
      lines << "resources = \"mem:#{memory - reserved}\"" if reserved.positive? && role != 'master'
      "#{lines.join("\n")}\n"
    end
  end

  module_function

  # Quotes a TOML string. Lab settings contain no control characters.
  def quoted(text)
    "\"#{text.gsub(/["\\]/) { |c| "\\#{c}" }}\""
  end

  # The machines of a file, in its order.
  def read(path)
    parse(File.read(path), path)
  rescue SystemCallError => e
    raise Mistake, "cannot read the lab's config file: #{e.message}"
  end

  def parse(text, path)
    data = YAML.safe_load(text)
    raise Mistake, "#{path}: define one machine per line, for example `m1: {type: master}`" unless
      data.is_a?(Hash) && !data.empty?

    machines = data.map { |name, given| machine(name.to_s, given || {}, path) }
    machines.reject! { |one| one.type == UNNECESSARY }
    give_addresses(machines, path)
  rescue Psych::Exception => e
    raise Mistake, "#{path}: #{e.message}"
  end

  # Assigns missing addresses and checks that all machines are in one network.
  def give_addresses(machines, path)
    given = machines.map(&:ip).compact
    twice = given.tally.find { |_, times| times > 1 }
    raise Mistake, "#{path}: ip #{twice[0]} is assigned to two machines" if twice

    networks = given.map { |ip| ip[/\A.*(?=\.)/] }.uniq
    raise Mistake, "#{path}: all machines must be in one /24 network, but they are in " \
                   "#{networks.map { |one| "#{one}.0" }.join(' and ')}" if networks.size > 1

    network = networks[0] || NETWORK
    free = (FREE_FROM..254).map { |n| "#{network}.#{n}" } - given
    machines.each do |one|
      one.ip ||= free.shift || raise(Mistake, "#{path}: no free address for #{one.name}")
    end
  end

  def machine(name, given, path)
    place = "#{path}: #{name}"
    wrong = ->(key, form) { raise Mistake, "#{place}: #{key} is #{given[key].inspect}; #{form}" }
    raise Mistake, "#{place}: a name must be at most 63 letters, digits and '-'" unless
      name.match?(/\A[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\z/i)
    raise Mistake, "#{place}: write {key: value, ...}" unless given.is_a?(Hash)

    keys = given.keys.map(&:to_s)
    warn "#{place}: #{OLD_KEYS.join(', ')} are ignored" if (keys & OLD_KEYS).any?
    unknown = keys - KEYS - OLD_KEYS
    raise Mistake, "#{place}: unknown key #{unknown[0]}; valid keys: #{KEYS.join(', ')}" unless
      unknown.empty?

    count = lambda do |key, default, least|
      value = given.fetch(key, default)
      wrong.call(key, "write a number of at least #{least}") unless
        value.is_a?(Integer) && value >= least
      value
    end
    type = given.fetch('type', 'full')
    wrong.call('type', "write one of #{ROLES.keys.join(', ')}") unless
      ROLES.key?(type) || type == UNNECESSARY
    wrong.call('ip', 'write an IPv4 address') unless given['ip'].nil? || ipv4?(given['ip'])
    aliases = given.fetch('aliases', [])
    names = aliases.is_a?(Array) && aliases.all? { |one| one.to_s.match?(/\A[a-z0-9.-]+\z/i) }
    wrong.call('aliases', 'write a list of host names') unless names
    memory = count.call('memory', MEMORY_MIB, MEMORY_MIB_MIN)
    reserved = count.call('memory-reserved', 0, 0)
    wrong.call('memory-reserved', "it must be less than #{memory} MiB") if reserved >= memory
    Machine.new(name: name, ip: given['ip'], cpus: count.call('cpus', CPUS, 1), memory: memory,
                reserved: reserved, type: type, aliases: aliases.map(&:to_s))
  end

  def ipv4?(text)
    IPAddr.new(text).ipv4? && !text.include?('/')
  rescue IPAddr::Error, NoMethodError, TypeError
    false
  end

  # The directory of settings media for the lab whose state is in `dir`. It is outside home directories,
  # which libvirt's QEMU user cannot enter.
  def media(dir)
    File.join('/var/tmp', "bramble-lab-#{Digest::SHA256.hexdigest(dir)[0, 16]}")
  end

  # The path of a machine's settings medium, which `prepare` writes.
  def medium(dir, name)
    File.join(media(dir), "#{name}.iso")
  end

  # Remove a machine's settings, which hold the cluster's keys.
  def forget(dir, name)
    ALONE.synchronize do
      FileUtils.rm_f(medium(dir, name))
      Dir.rmdir(media(dir)) if Dir.exist?(media(dir)) && Dir.empty?(media(dir))
    end
  end

  # Machines start concurrently, and the first one creates the keys.
  ALONE = Mutex.new

  # Make the cluster's keys, once for the lab, and the settings of a machine.
  def prepare(dir, machine)
    ALONE.synchronize { prepare_alone(dir, machine) }
  end

  def prepare_alone(dir, machine)
    FileUtils.mkdir_p(dir, mode: 0o700)
    founding = File.join(dir, "#{CLUSTER}.founding")
    token = File.join(dir, "#{CLUSTER}.token")
    unless File.exist?(founding) && File.exist?(token)
      said, status = Open3.capture2e(bramble, 'cluster', 'new', CLUSTER, '--out', dir)
      raise Mistake, "failed to create the lab's keys: #{said}" unless status.success?
    end
    # The keys of a lab that an earlier release has created have no token for agents.
    for_agents = File.join(dir, "#{CLUSTER}.agent-token")
    token = for_agents if !machine.founds? && File.exist?(for_agents)
    files = { 'bramble.toml' => machine.settings(File.read(token).strip) }
    files['founding.bramble'] = File.read(founding) if machine.founds?
    write_medium(media(dir), medium(dir, machine.name), archive(files))
  end

  # libvirt changes the file's owner to its QEMU user and may not restore it, so replace the file.
  def write_medium(directory, path, bytes)
    FileUtils.mkdir_p(directory)
    raise Mistake, "#{directory} belongs to another user; remove it" unless
      File.lstat(directory).directory? && File.lstat(directory).owned?

    File.chmod(0o711, directory)
    beside = "#{path}.new"
    FileUtils.rm_f(beside)
    File.open(beside, File::WRONLY | File::CREAT | File::EXCL | File::BINARY, 0o600) do |file|
      file.write(bytes)
    end
    File.rename(beside, path)
    path
  end

  # A tar archive padded to a valid CD size.
  def archive(files)
    out = StringIO.new(String.new(encoding: Encoding::BINARY))
    Gem::Package::TarWriter.new(out) do |tar|
      files.each do |name, text|
        tar.add_file_simple(name, 0o600, text.bytesize) { |entry| entry.write(text) }
      end
    end
    size = [out.string.bytesize, CD_SIZE_MIN].max
    out.string.ljust(size + (-size % CD_SECTOR), "\0")
  end

  # The binary that creates the keys: $BRAMBLE, the output of `make build`, or the one in PATH.
  def bramble
    given = ENV.fetch('BRAMBLE', '')
    return given unless given.empty?

    built = File.expand_path('../../target/bramble-path', __dir__)
    path = File.exist?(built) ? File.expand_path(File.read(built).strip, "#{__dir__}/../..") : ''
    return path if File.executable?(path)

    found = ENV.fetch('PATH', '').split(':').map { |dir| File.join(dir, 'bramble') }
    found.find { |file| File.executable?(file) } ||
      raise(Mistake, "cannot create the lab's keys: bramble binary not found. " \
                     'Run `make build` or set BRAMBLE=FILE')
  end

  # Assigns the public role to registered agent-public machines and returns their names. Returns none if the
  # cluster does not respond yet.
  def give_roles(machines, port: 8080, seconds: 2)
    api = machines.find { |one| agents(one.ip, port, seconds) }
    return [] unless api

    known = agents(api.ip, port, seconds) || []
    given = machines.select(&:public?).select do |machine|
      agent = known.find { |one| one['name'] == machine.name }
      agent && !agent['roles'].include?(PUBLIC_ROLE)
    end
    given.map(&:name).select do |name|
      ask(api.ip, port, seconds) do |http|
        http.patch("/v1/bramble/agents/#{name}", { roles: [PUBLIC_ROLE] }.to_json,
                   'Content-Type' => 'application/json')
      end
    end
  end

  def agents(ip, port, seconds)
    answer = ask(ip, port, seconds) { |http| http.get('/v1/bramble/agents') }
    answer && JSON.parse(answer.body)
  rescue JSON::ParserError
    nil
  end

  # Returns the response if it is successful.
  def ask(ip, port, seconds, &request)
    answer = Net::HTTP.start(ip, port, open_timeout: seconds, read_timeout: seconds, &request)
    answer if answer.is_a?(Net::HTTPSuccess)
  rescue SystemCallError, IOError, Timeout::Error, Net::HTTPBadResponse
    nil
  end
end

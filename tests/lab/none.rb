# A communicator for machines without a login: PID 1 of a node image is bramble's init, and there is no SSH.
# Vagrant starts, stops and removes the machines; their configuration is on the settings medium.

module Lab
  class NoCommunicator < Vagrant.plugin('2', :communicator)
    def self.match?(_machine)
      true
    end

    def ready?
      true
    end

    # Vagrant watches the machine's state on a thread that records a result when it starts. If this method
    # returns before then, Vagrant reports an invalid state.
    def wait_for_ready(timeout)
      give_up = Time.now + timeout
      watched = -> { Thread.list.any? { |other| other != Thread.current && other[:result] } }
      sleep 0.05 until watched.call || Time.now > give_up
      true
    end

    def execute(_command, _options = nil)
      0
    end

    def sudo(_command, _options = nil)
      0
    end

    # Guest detection is not possible with this communicator.
    def test(_command, _options = nil)
      false
    end

    def upload(_from, _to); end

    def download(_from, _to); end

    def reset!; end
  end

  class Plugin < Vagrant.plugin('2')
    name 'machines without ssh'
    communicator(:none) { NoCommunicator }
  end
end
